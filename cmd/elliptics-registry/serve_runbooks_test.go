package main

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// visitAfterRecoveries recovers private registries with the commands of the runbooks. With the
// logins, strangers stay out. Without them, the server does not start.
func visitAfterRecoveries(t *testing.T) {
	scripts := append(serveScriptsOfRunbooks(t),
		"serve --data disk --bucket s3://images/production --restore",
		"restore s3://images/production --data disk --claim --tokens\nserve --data disk --bucket s3://images/production",
	)
	// Each function returns the endpoint of a new bucket.
	for name, backUp := range map[string]func(*testing.T) string{
		"password file": func(t *testing.T) string { return backupWith(t, passwordsSection(t)).Options.Endpoint },
		"rules and a token": func(t *testing.T) string {
			return backupWith(t, passwordsSection(t)+rulesSection, "token create --for alice --actions pull").Options.Endpoint
		},
		"d54f2d3a":          func(t *testing.T) string { return archivedEndpoint(t, "d54f2d3a") },
		"d54f2d3a-password": func(t *testing.T) string { return archivedEndpoint(t, "d54f2d3a-password") },
		"04080636-password": func(t *testing.T) string { return archivedEndpoint(t, "04080636-password") },
	} {
		for i, script := range scripts {
			t.Run(fmt.Sprint(name, " script ", i), func(t *testing.T) {
				const open = "version: 0.1\nstorage: {elliptics: {embedded: data}}\nbucket: {url: s3://images/production}\n"
				switch {
				case strings.HasPrefix(script, "init "):
					followScript(t, backUp(t), script, "", getNothing)
				case strings.Contains(script, "--config"):
					followScript(t, backUp(t), script, open+passwordsSection(t)+rulesSection, getNothing)
					followScript(t, backUp(t), script, open, getNoRegistry)
				default:
					followScript(t, backUp(t), script, "", getNoRegistry)
				}
			})
		}
	}
}

// archivedEndpoint serves the bucket of an archived store.
func archivedEndpoint(t *testing.T, archive string) string {
	dir, _ := storeOf(t, archive)
	return regexp.MustCompile(`endpoint: "(.*?)"`).FindStringSubmatch(filetest.Read(t, filepath.Join(dir, "registry.yml")))[1]
}

// serveScriptsOfRunbooks returns the commands of each block that starts a server, one on each line.
func serveScriptsOfRunbooks(t *testing.T) (scripts []string) {
	pages, err := filepath.Glob(repositoryRoot + "docs/runbooks/*.md")
	require.NoError(t, err)
	command := regexp.MustCompile(`(?m)^ *\w*[$#] elliptics-registry (.*)$`)
	for _, page := range pages {
		for block := range strings.SplitSeq(filetest.Read(t, page), "```") {
			var lines []string
			for _, match := range command.FindAllStringSubmatch(block, -1) {
				lines = append(lines, match[1])
			}
			if slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, "serve") }) {
				require.Contains(t, lines[len(lines)-1], "serve --config ", page)
				scripts = append(scripts, strings.Join(lines, "\n"))
			}
		}
	}
	require.GreaterOrEqual(t, len(scripts), 3)
	return scripts
}

// followScript runs commands in a new directory, which has a config.yml unless config is "". The
// last command starts the server.
func followScript(t *testing.T, endpoint, script, config string, want strangersGet) {
	dir, address := t.TempDir(), porttest.Address(t)
	if config != "" {
		filetest.Write(t, filepath.Join(dir, "config.yml"), config)
	}
	env := append(bucketVariables(endpoint), "REGISTRY_BUCKET_ASKOWNER=false")
	lines := strings.Split(script, "\n")
	for _, line := range lines[:len(lines)-1] {
		if strings.HasPrefix(line, "init ") {
			line += " --tls proxy" // The default needs Let's Encrypt.
		}
		if strings.HasPrefix(line, "bucket policy ") { // TestRunbookForALostConfiguration copies the rules.
			file := filepath.Join(dir, "config.yml")
			filetest.Write(t, file, setupLine.ReplaceAllString(filetest.Read(t, file), ""))
			continue
		}
		cmd := clitest.Program(t, env, strings.Fields(line)...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s: %s", line, out)
	}

	serve := clitest.Program(t, env, append(strings.Fields(lines[len(lines)-1]), "--listen", address)...)
	serve.Dir = dir
	log, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	defer log.Close()
	serve.Stderr = log
	out, err := serve.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, serve.Start())
	hasStarted := bufio.NewScanner(out).Scan() // The banner begins.
	require.Equal(t, want == getNothing, hasStarted, "%s\n%s", script, filetest.Read(t, log.Name()))
	if !hasStarted {
		require.Equal(t, cli.StatusUsage, clitest.ExitStatus(t, serve.Wait()))
		require.Contains(t, filetest.Read(t, log.Name()), "has had logins")
		return
	}
	stranger := registrytest.New(t, "http://"+address)
	clitest.Await(t, "readiness", func() bool { return stranger.Status("GET", "/readyz") == http.StatusOK })
	requireKeptOut(t, stranger, &db.Manifest{Digest: digest.FromString("any")}, false)
	require.NoError(t, serve.Process.Signal(syscall.SIGTERM))
	require.NoError(t, serve.Wait())
}
