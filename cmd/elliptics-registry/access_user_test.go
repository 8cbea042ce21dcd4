package main

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func runWithInput(t *testing.T, input string, args ...string) clitest.Result {
	t.Helper()
	cmd := clitest.Program(t, nil, args...)
	var out, errOut bytes.Buffer
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	return clitest.Result{Status: clitest.ExitStatus(t, cmd.Run()), Out: out.String(), ErrOut: errOut.String()}.WithoutSecrets(t)
}

// Each change takes effect in a running registry. No token survives its owner's password.
func TestUsers(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	registry := clitest.GoLive(t)
	audit := filepath.Join(t.TempDir(), "audit.log")
	run := func(args ...string) clitest.Result {
		t.Helper()
		r := clitest.RunProgram(t, []string{"REGISTRY_LOG_AUDIT=" + audit}, append(args, "--config", registry.Config)...).Expect(t, 0)
		r.Out = strings.TrimSpace(r.Out)
		return r
	}
	canLogIn := func(password string) bool {
		return registry.API.As("bob", password).Do("GET", "/v2/token", nil).StatusCode == http.StatusOK
	}

	first := run("user", "add", "bob").Out
	token := run("token", "create", "--for", "bob").Out
	require.True(t, canLogIn(first))
	require.True(t, canLogIn(token))
	registry.API.As("bob", first).Expect(http.StatusForbidden, "GET", "/ui/status", nil)
	registry.API.As("alice", registry.Password).Expect(http.StatusOK, "GET", "/ui/status", nil)
	require.Equal(t, "alice\nbob", run("user", "list").Out)

	runWithInput(t, "s3cr3t of bob\r\n", "user", "passwd", "bob", "--password-stdin", "--config", registry.Config).Expect(t, 0)
	require.True(t, canLogIn("s3cr3t of bob"))
	require.False(t, canLogIn(first))
	require.False(t, canLogIn(token))

	token = run("token", "create", "--for", "bob").Out
	require.NotContains(t, run("user", "rm", "bob").ErrOut, "policy")
	require.False(t, canLogIn("s3cr3t of bob"))
	require.False(t, canLogIn(token))
	require.True(t, canLogIn(run("user", "add", "bob").Out))
	require.False(t, canLogIn(token), "the token of an earlier user with this name")

	require.Contains(t, run("user", "rm", "alice").ErrOut, `remove "alice" from the policy`)
	require.Regexp(t, `"action":"user rm".*"for":"alice"`, filetest.Read(t, audit))
}

func TestPasswordsAsEditorsSaveThem(t *testing.T) {
	t.Parallel()
	for input, want := range map[string]string{
		"\xef\xbb\xbfpw\r\n":             "pw",
		"\xff\xfep\x00w\x00\r\x00\n\x00": "pw",
		"\xfe\xff\x00p\x00w\x00\n":       "pw",
		"pw \r\n":                        "pw ",
	} {
		file := filepath.Join(t.TempDir(), "htpasswd")
		r := runWithInput(t, input, "user", "add", "bob", "--file", file, "--password-stdin").Expect(t, 0)
		require.Equal(t, want != "pw", strings.Contains(r.ErrOut, "warning: the password"), r.ErrOut)
		line, err := os.ReadFile(file)
		require.NoError(t, err)
		hash := bytes.TrimPrefix(bytes.TrimSpace(line), []byte("bob:"))
		require.NoError(t, bcrypt.CompareHashAndPassword(hash, []byte(want)), "%q", input)
	}
}

func TestUserMistakes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "htpasswd")
	clitest.MustRun(t, "user", "add", "bob", "--file", file)
	before := clitest.ContentsOf(t, filepath.Dir(file))
	for _, c := range []struct {
		input, args string
		status      int
		want        string
	}{
		{"", "add bob", cli.StatusProblems, `change the password with "user passwd"`},
		{"", "rm ann", cli.StatusProblems, `there is no user "ann"`},
		{"", "passwd ann", cli.StatusProblems, `there is no user "ann"`},
		{"", "passwd bob:s3cr3t", cli.StatusProblems, "cannot contain a colon"},
		{"", "rm bob:s3cr3t", cli.StatusProblems, "cannot contain a colon"},
		{"", "add ann s3cr3t", cli.StatusUsage, "wrong number of arguments"},
		{"", "add ann:s3cr3t", cli.StatusUsage, "a user name has"},
		{"\n", "add ann --password-stdin", cli.StatusUsage, "is empty"},
		{"s3cr3t\ns3cr3t\n", "add ann --password-stdin", cli.StatusUsage, "expected one line"},
		{strings.Repeat("s3cr3t", 13), "add ann --password-stdin", cli.StatusUsage, "at most 72 bytes"},
	} {
		r := runWithInput(t, c.input, append([]string{"user", "--file", file}, strings.Fields(c.args)...)...)
		r.ExpectError(t, c.status, c.want)
		require.Empty(t, r.Out)
	}
	require.Equal(t, before, clitest.ContentsOf(t, filepath.Dir(file)))
}
