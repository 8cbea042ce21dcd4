//go:build e2e

package e2e

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// After "init", the two commands of the guide start a service that finds a vulnerability with
// either scanner, even after the server was lost and restored. The test imitates systemd: it runs
// the unit's commands as an unknown user, with the unit's environment, credential, and system call
// filter.
func TestScannerService(t *testing.T) {
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	r := goLive(t)
	const unit = "/usr/lib/systemd/system/elliptics-registry-scan.service"
	const user = "61234"
	setting := func(key string) string {
		return strings.TrimSpace(r.server.run("sed", "-n", "s/^"+key+"=//p", unit))
	}
	calls := r.shell(r.server, strings.ReplaceAll(markedBlock(t, "guide/08-scan-and-sign.md", "scanner"), "# ", "")+"\ncat /run/systemctl; rm /run/systemctl")
	require.Contains(t, calls, "enable --now elliptics-registry-scan\n")
	r.follow(backupPage, "export")
	r.replaceServer(r.savedSettings() + " /var/backups/elliptics-registry")
	r.follow(backupPage, "restore")
	r.follow(backupPage, "import")

	credential, tokenFile, _ := strings.Cut(setting("LoadCredential"), ":")
	require.Equal(t, "600 root\n", r.server.run("stat", "-c", "%a %U", tokenFile))
	r.server.run("install", "-D", "-o", user, "-m", "400", tokenFile, "/run/credentials/"+credential)
	cache := "/var/cache/" + setting("CacheDirectory")
	copyInto(t, r.server, "testdata/confine.py", "/confine.py")

	asUser := r.server.as(user)
	for _, private := range []string{"/var/lib/elliptics-registry", "/etc/elliptics-registry/key.pem", "/etc/elliptics-registry/htpasswd"} {
		must(t, nil, asUser[0], slices.Concat(asUser[1:], []string{"test", "!", "-r", private})...)
	}

	for name, installDatabase := range scannerDatabases {
		database := t.TempDir()
		variables := installDatabase(t, database)
		archive := filetest.Temp(t, "database.tar", must(t, nil, "tar", "-C", database, "-c", "."))
		copyInto(t, r.server, archive, "/database.tar")
		copyInto(t, r.server, program(t, name), "/scanner")
		r.server.run("sh", "-ec", `mkdir -p "$1/$0"; tar -C "$1/$0" -xf /database.tar; chown -R "$2" "$1"; install -D /scanner "/opt/$0/$0"`, name, cache, user)

		r.laptop.appendTo("/root/"+name+".json", `{"name": "lodash", "version": "4.17.4", "description": "`+name+`"}`)
		r.onLaptop("install -D " + name + ".json app/node_modules/lodash/package.json; tar -cf app.tar app; " +
			"docker import app.tar " + name + "; docker push " + name + " " + publicName + "/team/" + name)

		script := "ulimit -c " + setting("LimitCORE") + "; set -a\n" + r.server.run("cat", setting("EnvironmentFile")) + setting("Environment") + "\n" +
			setting("ExecStartPre") + "\nexec /usr/bin/python3 /confine.py " + unit + " " + setting("ExecStart")
		service := exec.Command(asUser[0], slices.Concat(asUser[1:], []string{"/bin/sh", "-ec", script})...)
		service.Env = []string{"PATH=/opt/" + name + ":/usr/bin", "CREDENTIALS_DIRECTORY=/run/credentials"}
		for _, variable := range variables {
			service.Env = append(service.Env, strings.Replace(variable, database, cache+"/"+name, 1))
		}
		p := begin(t, regexp.MustCompile(`^team/`+name+`@\S+: (.*)`), service)
		select {
		case outcome := <-p.ready:
			require.Equal(t, "1 package, 1 critical", outcome)
		case err := <-p.done:
			p.done <- err
			t.Fatalf("the service has ended: %v", err)
		case <-time.After(commandTimeout):
			t.Fatal("the image was not scanned")
		}
		if name == "grype" {
			p.stop()
			continue
		}
		p.stacks() // To the Go runtime, SIGQUIT is a crash.
		require.Equal(t, -1, service.ProcessState.ExitCode(), "systemd restarts a service that a signal has ended")
	}
}
