// Package secrettest detects secrets in the output of tests. Every password, key, and secret URL in
// a test contains Marker, and the test harnesses pass all logs, errors, and responses to this
// package.
package secrettest

import (
	"log/slog"
	"regexp"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
)

// Marker is the text that every secret in a test must contain.
const Marker = "s3cr3t"

// Password returns the password of a user in tests.
func Password(user string) string { return Marker + "-of-" + user }

// marked matches Marker in plain text and in base64. The base64 form depends on the marker's offset
// in the encoded data, so there are three variants.
var marked = compile(Marker, `czNjcjN0`, `MzY3Izd`, `zM2NyM3`)

// generated matches the secrets that cannot contain Marker: the registry's tokens, cluster secrets,
// JSON Web Tokens, password hashes, private keys, and the values of Authorization headers.
var generated = compile(
	`ellreg_[A-Z2-7]{33}`,
	`ellcluster_\w{20}`,
	`eyJ[\w-]{10,}\.eyJ[\w-]{10,}\.[\w-]{10}`,
	`\$2[aby]\$\d\d\$[./\w]{53}`,
	`PRIVATE KEY-----\s*[\w+/]{20}`,
	`uthorization\W+(Basic|Bearer) [\w+/]{8}`,
	`UTHORIZATION\W+(Basic|Bearer) [\w+/]{8}`,
)

// compile keeps the expressions apart, because one that begins with a literal is matched by a fast
// substring search. Their alternation would take a quarter of the time of some tests.
func compile(expressions ...string) []*regexp.Regexp {
	var patterns []*regexp.Regexp
	for _, expression := range expressions {
		patterns = append(patterns, regexp.MustCompile(expression))
	}
	return patterns
}

// CheckOutput fails the test if a page, a response, or the standard output of a command contains
// Marker. Unlike CheckLog, it allows generated secrets, because the program has to show a new
// token, for example, to its owner.
func CheckOutput(t testing.TB, name, text string) {
	t.Helper()
	check(t, marked, name, text)
}

// CheckLog fails the test if a log, an error, or a metric contains Marker or a generated secret.
func CheckLog(t testing.TB, name, text string) {
	t.Helper()
	check(t, marked, name, text)
	check(t, generated, name, text)
}

func check(t testing.TB, secrets []*regexp.Regexp, name, text string) {
	t.Helper()
	for _, secret := range secrets {
		if at := secret.FindStringIndex(text); at != nil {
			t.Errorf("%s contains a secret: %q", name, text[max(at[0]-200, 0):min(at[1]+50, len(text))])
		}
	}
}

// Logger returns a logger that checks messages of all levels with CheckLog when the test ends.
func Logger(t testing.TB) *slog.Logger {
	log := new(logtest.Buffer)
	t.Cleanup(func() { CheckLog(t, "the log", log.String()) })
	return slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
