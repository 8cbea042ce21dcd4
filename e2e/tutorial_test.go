//go:build e2e

package e2e

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// variableOutput matches the parts of a command's output that differ between runs: digests, times,
// sizes, token IDs, passwords, and the version.
var variableOutput = regexp.MustCompile(`sha256:[0-9a-f]{12,64}|\d{4}-\d\d-\d\dT[\d:.-]+Z|on \d{4}-\d\d-\d\d|[\d.]+ (Ki|Mi|Gi)?B\b|\b[0-9a-f]{16}\b|\b[a-zA-Z2-7]{26}\b|(?m:^elliptics-registry \S+.*)`)

// stableOutput returns the words of a command's output, with placeholders for the variable parts.
func stableOutput(output string) string {
	return strings.Join(strings.Fields(variableOutput.ReplaceAllString(output, "…")), " ")
}

// splitTranscript separates the commands of a console block from the output that it shows.
func splitTranscript(block string) (commands, output string) {
	continued := false
	for line := range strings.Lines(block) {
		switch {
		case continued:
			commands += line
		case strings.HasPrefix(line, "$ "), strings.HasPrefix(line, "# "):
			commands += line[2:]
		default:
			output += line
		}
		continued = strings.HasSuffix(line, "\\\n")
	}
	return commands, output
}

// The commands of docs/guide/01-start.md print the output that the page shows. They run in a
// network namespace, where port 5000 is free. podman replaces docker, and the program is already
// built.
func TestTutorial(t *testing.T) {
	t.Parallel()
	h := newHost(t, "--net")
	copyInto(t, h, program(t, "elliptics-registry"), "/usr/local/bin/elliptics-registry")
	h.run("sh", "-ec", `
mount -t sysfs sysfs /sys # podman looks for cgroups
ip link set lo up
chmod +x /usr/local/bin/elliptics-registry
mkdir /tutorial
printf '[[registry]]\nlocation = "localhost:5000"\ninsecure = true\n' > /etc/containers/registries.conf`)
	const prelude = `
export HOME=/root
docker() { podman --root /images --runroot /run/images --storage-driver vfs "$@" > /docker.log 2>&1 || { cat /docker.log; false; }; }
cd /tutorial
`
	page := readManualPage(t, "docs/guide/01-start.md")
	page.skipTo("console")
	var registry *process
	for len(page.blocks) > 0 {
		commands, want := splitTranscript(page.next("console"))
		if commands == "elliptics-registry serve\n" {
			words := slices.Concat(h.in, []string{"sh", "-ec", prelude + "exec " + commands})
			var err error
			registry, err = launch(t, registryLine, exec.Command(words[0], words[1:]...))
			require.NoError(t, err)
			requireLog(t, registry, "Ctrl-C")
			require.Contains(t, stableOutput(registry.output()), stableOutput(want))
			require.Contains(t, h.run("curl", "-sSf", "--noproxy", "*", "-H", "Accept: text/html", "http://localhost:5000/ui/"), "<html")
			continue
		}
		if strings.HasPrefix(commands, "rm -r registry-data") {
			registry.stop()
		}
		require.Equal(t, stableOutput(want), stableOutput(h.run("sh", "-ec", prelude+commands)), commands)
	}
}
