package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const distributionFile = "version: 0.1\nstorage: {delete: {enabled: true}, filesystem: {rootdirectory: /file, maxthreads: 50}}\n"

func TestDistributionSettings(t *testing.T) {
	users := filepath.Join(t.TempDir(), "users")
	require.NoError(t, os.WriteFile(users, nil, 0o600))
	login := "auth: {htpasswd: {realm: team, path: " + users + "}}\n"
	for _, c := range []struct {
		file, environ       string
		root, auth, warning string
		noDeletion          bool
	}{
		{root: "/file"},
		{environ: "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/data/", root: "/data"},
		{environ: `REGISTRY_STORAGE_FILESYSTEM={"rootdirectory":"/data"}`, root: "/data"},
		{environ: "REGISTRY_STORAGE=filesystem", root: "/var/lib/registry", noDeletion: true},
		{environ: "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/data REGISTRY_STORAGE=", root: "/data", noDeletion: true},
		{environ: "REGISTRY_STORAGE_DELETE_ENABLED= REGISTRY_HTTP_TLS_KEY= REGISTRY_PROXY_REMOTEURL=", root: "/file", noDeletion: true},
		{file: login, environ: "REGISTRY_VERSION=2.8", root: "/file", auth: "htpasswd"},
		{file: login, environ: "REGISTRY_AUTH=", root: "/file"},
		{file: login, environ: "REGISTRY_AUTH=none", root: "/file"},
		{file: "auth: none", root: "/file"},
		{file: "x-login: &login {htpasswd: {realm: team, path: " + users + "}}\nauth: *login", root: "/file", auth: "htpasswd", warning: "x-login"},
		{file: "log: {accesslog: {formatter: text}}", root: "/file", warning: "log.accesslog.formatter: ignored"},
		{file: "health: {storagedriver: {enabled: true, interval: 10}}", root: "/file", warning: "interval: ignored"},
		{environ: "REGISTRY_HTTP_HOST=registry.example.com", root: "/file", warning: "http.host: ignored"},
		{environ: "REGISTRY_HTTP_HEADERS_ACCESS_CONTROL=[a]", root: "/file", warning: "ACCESS_CONTROL: ignored"},
	} {
		s, err := parseDistribution("config.yml", []byte(distributionFile+c.file), strings.Fields(c.environ))
		require.NoError(t, err, "%+v", c)
		require.Equal(t, c.root, s.DistributionRoot, "%+v", c)
		require.Equal(t, c.root+"/elliptics-registry", s.Storage.Embedded, "%+v", c)
		require.Equal(t, c.auth, s.Config.Auth.Type(), "%+v", c)
		require.Equal(t, !c.noDeletion, s.Config.Storage.Delete.Enabled, "%+v", c)
		require.Equal(t, c.warning == "", len(s.Warnings) == 0, "%+v: %v", c, s.Warnings)
		require.Contains(t, strings.Join(s.Warnings, "\n"), c.warning)
	}
}

func TestIndentedVariablesOfDistribution(t *testing.T) {
	s, err := parseDistribution("config.yml", []byte(distributionFile), []string{
		"REGISTRY_STORAGE=\n  filesystem:\n    rootdirectory: /data\n\n  delete:\n    enabled: false\n",
		"REGISTRY_STORAGE_MAINTENANCE= uploadpurging:\n   enabled: false\n readonly:\n   enabled: true",
	})
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
	require.Equal(t, "/data", s.DistributionRoot)
	require.True(t, s.Config.Storage.Maintenance.ReadOnly.Enabled)
}

func TestDistributionSettingsAreRefused(t *testing.T) {
	for _, c := range []struct{ file, environ, want string }{
		{environ: "REGISTRY_STORAGE=s3 REGISTRY_STORAGE_S3_BUCKET=images REGISTRY_STORAGE_S3_SECRETKEY=s3cr3t", want: "registry import s3://images"},
		{environ: "REGISTRY_STORAGE_GCS_BUCKET=images", want: "registry import URL"},
		{environ: "REGISTRY_STORAGE=inmemory", want: "tmpfs"},
		{environ: "REGISTRY_AUTH=htpasswd REGISTRY_AUTH_HTPASSWD_PATH=", want: "auth.htpasswd.path"},
		{environ: "REGISTRY_AUHT_HTPASSWD_PATH=/users", want: "REGISTRY_AUTH_HTPASSWD_PATH"},
		{environ: "REGISTRY_HTTP_TLS_CERT=/tls.crt", want: "REGISTRY_HTTP_TLS_CERT"},
		{environ: "REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLE=true", want: "READONLY_ENABLED"},
		{environ: "REGISTRY_STORAGE_MAINTENANCE={readonly:", want: "storage.maintenance: bad value"},
		{file: "policy: {repository: {classes: [image]}}", want: "policy.repository.classes"},
		{environ: "REGISTRY_POLICY_REPOSITORY_CLASSES=[image]", want: "policy.repository.classes"},
		{file: "auth: {silly: {realm: a, service: b}}", want: "auth.silly"},
		{file: "auht: {htpasswd: {}}", want: "did you mean auth?"},
		{file: "tls: {certificate: /tls.crt}", want: "http.tls"},
		{file: "policy: {acess: []}", want: "policy.acess"},
		{file: "middleware: {repository: [{name: rights}]}", want: "middleware.repository"},
		// Without a driver of Distribution, the usual rules apply.
		{file: "colour: blue", environ: "REGISTRY_STORAGE=elliptics REGISTRY_STORAGE_ELLIPTICS_EMBEDDED=/data", want: "colour: unknown key"},
	} {
		_, err := parseDistribution("config.yml", []byte(distributionFile+c.file), strings.Fields(c.environ))
		require.ErrorContains(t, err, c.want, "%+v", c)
		require.NotContains(t, err.Error(), "s3cr3t")
	}
}

func FuzzDistributionSettings(f *testing.F) {
	f.Add("log: {colour: blue}", "REGISTRY_NOTIFICATIONS_ENDPOINTS_0_COLOUR=blue")
	f.Add("auth: [none]", "REGISTRY_STORAGE_FILESYSTEM=[")
	f.Add("http: {headers: {a: b}}", "REGISTRY_HTTP_HEADERS_A_1_B=")
	f.Fuzz(func(t *testing.T, text, variable string) {
		s, err := parseDistribution("config.yml", []byte(distributionFile+text), []string{variable})
		if err == nil {
			require.Empty(t, s.NeedRestart(s))
		}
	})
}

// A test of the driver keeps this list equal to the keys of Distribution's current version.
func TestEveryKeyOfDistributionIsKnown(t *testing.T) {
	text, err := os.ReadFile("testdata/distribution-keys.txt")
	require.NoError(t, err)
	for _, key := range strings.Fields(string(text)) {
		at := reflect.TypeFor[Config]()
		for name := range strings.SplitSeq(key, ".") {
			for at.Kind() == reflect.Pointer || at.Kind() == reflect.Slice {
				at = at.Elem()
			}
			if at == reflect.TypeFor[Ignored]() {
				break
			}
			f, ok := at.FieldByNameFunc(func(field string) bool { return strings.EqualFold(field, name) })
			if !assert.True(t, ok, "%s is unknown", key) {
				break
			}
			at = f.Type
		}
	}
}

func TestKeysOfDistributionThatNeedAnExplanation(t *testing.T) {
	const token = "auth: {token: {realm: 'https://a.example', service: s, issuer: i, "
	const proxy = "proxy: {remoteurl: 'https://a.example', "
	for section, warning := range map[string]string{
		token + "jwks: 'https://a.example/keys', jwksrefreshinterval: 10m}}": "",
		token + "jwks: 'https://a.example/keys', jwksrefreshinterval: 0}}":   "",
		token + "jwks: 'http://a.example/keys'}}":                            "use https",
		proxy + "evictionpolicy: {lru: {maxsize: 1000}}}":                    "mirror.space",
		proxy + "trustedredirects: ['https://b.example']}":                   "private address",
		proxy + "tls: {certificate: a.pem, key: a.key}}":                     "no client certificate",
		proxy + "tls: {insecureskipverify: true}}":                           "proxy.tls.rootcas",
		proxy + "tls: {insecureskipverify: false}}":                          "",
	} {
		s, err := parseDistribution("config.yml", []byte(distributionFile+section), nil)
		require.NoError(t, err, section)
		require.Equal(t, warning == "", len(s.Warnings) == 0, "%s: %v", section, s.Warnings)
		require.Contains(t, strings.Join(s.Warnings, "\n"), warning)
	}
}
