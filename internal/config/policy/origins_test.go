package policy

import (
	"net/url"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

var testOrigins = Origins{"https://ci.example.test", "https://*.hooks.example.test:8443/", "http://127.0.0.1:9000", "http://[::1]"}

var refusedURLs = []string{
	"", "ci.example.test", "//ci.example.test", "https:ci.example.test", "https:/ci.example.test", "http://ci.example.test", "ftp://ci.example.test",
	"https://ci.example.test:444", "https://ci.example.test.", "https://ci.example.test.other.test", "https://xci.example.test", "https://a.ci.example.test",
	"https://ci.example.test@other.test", "https://ci.example.test:443@other.test", "https://user:s3cr3t@ci.example.test",
	"https://other.test/ci.example.test", "https://other.test#@ci.example.test", "https://other.test?@ci.example.test", `https://other.test\@ci.example.test`,
	"https://hooks.example.test:8443", "https://.hooks.example.test:8443", "https://ahooks.example.test:8443", "https://a.hooks.example.test",
	"https://*.hooks.example.test:8443", "https://other.test%2f.hooks.example.test:8443", "https://other.test／.hooks.example.test:8443",
	"https://a.hoo\u212as.example.test:8443", "https://[::1%25.hooks.example.test]:8443", "https://ci.example.test\n.other.test",
	"http://127.0.0.1", "http://127.0.0.2:9000", "http://127.1:9000", "http://2130706433:9000", "http://0x7f.0.0.1:9000", "http://localhost:9000",
	"http://[::ffff:127.0.0.1]:9000", "http://[::1%25lo]",
}

func TestOriginsAllowOnlyWhatTheyList(t *testing.T) {
	for _, address := range []string{
		"https://ci.example.test", "HTTPS://CI.example.test:443/a?b#c", "https://a.b.hooks.example.test:8443/", "http://127.0.0.1:9000/@other.test", "http://[::1]:80",
	} {
		require.True(t, testOrigins.Allow(address), address)
	}
	for _, address := range refusedURLs {
		require.False(t, testOrigins.Allow(address), address)
	}
}

func TestCheckOrigin(t *testing.T) {
	for _, pattern := range testOrigins {
		require.NoError(t, CheckOrigin(pattern))
	}
	for _, pattern := range []string{
		"", "*", "ci.test", "https://*", "https://*.", "https://a.*.test", "https://*.*.test", "http://*.0.0.1", "http://*.127.0.0.1",
		"https://a.test/b", "https://a.test?b", "https://u@a.test",
	} {
		require.Error(t, CheckOrigin(pattern), pattern)
	}
}

func FuzzOriginsAllow(f *testing.F) {
	for _, address := range refusedURLs {
		f.Add(address)
	}
	listed := regexp.MustCompile(`^(?i:https ci\.example\.test(:|:443)?|https [a-z0-9_.-]+\.hooks\.example\.test:8443|http 127\.0\.0\.1:9000|http \[::1\](:|:80)?)$`)
	f.Fuzz(func(t *testing.T, address string) {
		if testOrigins.Allow(address) {
			u, err := url.Parse(address)
			require.NoError(t, err)
			require.Regexp(t, listed, u.Scheme+" "+u.Host)
		}
	})
}
