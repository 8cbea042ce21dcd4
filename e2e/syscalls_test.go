//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// confinedUnits runs the commands of the packaged units under their system call filters, with the
// units' directories below root.
type confinedUnits struct {
	t         *testing.T
	root      string
	variables map[string]string
	ran       []string
}

// command returns the command line of a unit, such as "elliptics-registry-scrub".
func (u *confinedUnits) command(name string) []string {
	unit := "../deploy/systemd/" + name + ".service"
	u.ran = append(u.ran, unit)
	line := regexp.MustCompile(`(?m)^ExecStart=\S+(.*)$`).FindStringSubmatch(filetest.Read(u.t, unit))[1]
	line = strings.NewReplacer(" /", " "+u.root+"/", "%i", "1").Replace(line)
	line = os.Expand(line, func(name string) string { return u.variables[name] })
	confine := []string{program(u.t, "python3"), "testdata/confine.py", unit, program(u.t, "elliptics-registry")}
	return append(confine, strings.Fields(line)...)
}

func (u *confinedUnits) run(names ...string) {
	for _, name := range names {
		must(u.t, nil, "python3", u.command(name)[1:]...)
	}
}

// start returns a service that is ready, and its address.
func (u *confinedUnits) start(name string) (*exec.Cmd, string) {
	m := newManager(u.t)
	cmd := m.startIn([]string{"env", "PATH=" + os.Getenv("PATH")}, nil, u.command(name)...)
	return cmd, regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(m.notice())
}

func (u *confinedUnits) stop(cmd *exec.Cmd) {
	require.NoError(u.t, cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(u.t, cmd.Wait())
}

func TestUnitsSurviveTheirSystemCallFilters(t *testing.T) {
	t.Parallel()
	ran := []string{"../deploy/systemd/elliptics-registry-scan.service"} // TestScannerService runs it.
	for _, hasNode := range []bool{false, true} {
		u := &confinedUnits{t: t, root: t.TempDir(), variables: map[string]string{"NODE_OPTIONS": "--listen 127.0.0.1:0", "PROBE_IMAGE": "monitoring/probe:1"}}
		for _, dir := range []string{"etc/elliptics-registry", "var/lib/elliptics-registry", "var/lib/elliptics-registry-known", "var/backups"} {
			require.NoError(t, os.MkdirAll(filepath.Join(u.root, dir), 0o700))
		}
		storage := "embedded: " + u.root + "/var/lib/elliptics-registry"
		if hasNode {
			_, address := u.start("elliptics-registry-node@")
			storage = fmt.Sprintf("nodes: [%q], groups: [1]", address)
		}
		config := filepath.Join(u.root, "etc/elliptics-registry/config.yml")
		filetest.Write(t, config, fmt.Sprintf(`version: 0.1
http: {addr: "127.0.0.1:0"}
storage: {elliptics: {%s}}
policy: {access: [{name: probe, repositories: [monitoring/probe], push: ["robot:probe"]}]}
`, storage))
		registry, address := u.start("elliptics-registry")
		token := filepath.Join(u.root, "etc/elliptics-registry/probe.token")
		must(t, nil, "sh", "-c", `"$0" token create --for robot:probe --actions pull,push --config "$1" >"$2"`, program(t, "elliptics-registry"), config, token)
		u.variables["PROBE_URL"] = "http://" + address
		u.run("elliptics-registry-probe") // This also pushes the image that the other commands read.

		timers := []string{"elliptics-registry-fsck", "elliptics-registry-scrub", "elliptics-registry-backup"}
		u.run(timers...)
		u.stop(registry)
		u.run(timers...) // Now each command opens the storage itself.
		ran = append(ran, u.ran...)
	}

	units, err := filepath.Glob("../deploy/systemd/*.service")
	require.NoError(t, err)
	slices.Sort(ran)
	require.Equal(t, units, slices.Compact(ran))
}
