package config

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// Environment variables override storage.maintenance, whether or not the file has that section.
func TestMaintenanceFromEnvironment(t *testing.T) {
	for _, maintenance := range []string{"", ", maintenance: {readonly: {enabled: false}}", ", maintenance: {uploadpurging: {enabled: false}}"} {
		file := filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {nodes: ['db1:1025:2']}"+maintenance+"}\n")
		t.Setenv("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED", "true")
		t.Setenv("REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE", "48h")
		s, err := Load(file)
		require.NoError(t, err, maintenance)
		section := s.Config.Storage.Maintenance
		require.True(t, section.ReadOnly.Enabled)
		require.Equal(t, 48*time.Hour, section.UploadPurging.Age)
	}
	t.Setenv("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLD", "true")
	_, err := Default(t.TempDir())
	require.ErrorContains(t, err, "REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLD: unknown variable; did you mean REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED?")
}

// Environment variables override every kind of key, as in Distribution.
func TestEnvironmentOverrides(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.yml")
	require.NoError(t, os.WriteFile(path, []byte(`version: 0.1
http: {addr: "127.0.0.1:1", headers: {X-Name: [a]}}
storage: {elliptics: {embedded: /data}}
notifications: {endpoints: [{name: first, url: "http://a.example/", timeout: 1s}]}
`), 0o600))
	password := filepath.Join(t.TempDir(), "htpasswd")
	require.NoError(t, os.WriteFile(password, nil, 0o600))
	for name, value := range map[string]string{
		"REGISTRY_HTTP_ADDR":                              "127.0.0.1:5001",
		"REGISTRY_HTTP_SECRET":                            "007", // a string, although it looks like a number
		"REGISTRY_HTTP_HEADERS_X-NAME":                    "[b, c]",
		"REGISTRY_HTTP_DRAINTIMEOUT":                      "3s",
		"REGISTRY_HTTP_TLS_CLIENTCAS":                     "[]",
		"REGISTRY_HTTP_DEBUG_ADDR":                        "127.0.0.1:5002",
		"REGISTRY_AUTH":                                   "htpasswd",
		"REGISTRY_AUTH_HTPASSWD_REALM":                    "here",
		"REGISTRY_AUTH_HTPASSWD_PATH":                     password,
		"REGISTRY_NOTIFICATIONS_ENDPOINTS_0_TIMEOUT":      "2s",
		"REGISTRY_NOTIFICATIONS_ENDPOINTS_1_NAME":         "second",
		"REGISTRY_NOTIFICATIONS_ENDPOINTS_1_URL":          "http://b.example/",
		"REGISTRY_STORAGE_DELETE_ENABLED":                 "true",
		"REGISTRY_LOG_FIELDS_SERVICE":                     "registry",
		"REGISTRY_REDIS_ADDRS":                            "[a:1]", // a key in an inlined section
		"REGISTRY_HEALTH_STORAGEDRIVER_THRESHOLD":         "4",
		"REGISTRY_VALIDATION_MANIFESTS_INDEXES_PLATFORMS": "none",

		// Variables that users' scripts commonly set are ignored.
		"REGISTRY_TAG": "1", "REGISTRY_HTTPS": "true", "REGISTRY_HOST": "a", "REGISTRY_URL": "b", "REGISTRY_USER": "c", "REGISTRIES_HTTP": "d",

		// The variables of Kubernetes, podman, and skopeo are ignored too.
		"REGISTRY_PORT": "tcp://10.0.0.1:5000", "REGISTRY_SERVICE_HOST": "10.0.0.1", "REGISTRY_SERVICE_PORT_HTTP": "5000",
		"REGISTRY_PORT_5000_TCP_ADDR": "10.0.0.1", "REGISTRY_UI_PORT_80_TCP": "tcp://10.0.0.2:80", "REGISTRY_AUTH_FILE": "/a/auth.json",
	} {
		t.Setenv(name, value)
	}
	s, err := Load(path)
	require.NoError(t, err)
	c := s.Config
	require.Equal(t, "127.0.0.1:5001", c.HTTP.Addr)
	require.Equal(t, "007", c.HTTP.Secret)
	require.Equal(t, []string{"b", "c"}, c.HTTP.Headers["X-Name"])
	require.Equal(t, 3*time.Second, c.HTTP.DrainTimeout)
	require.Equal(t, "127.0.0.1:5002", c.HTTP.Debug.Addr)
	require.Equal(t, "htpasswd", c.Auth.Type())
	require.Equal(t, &HTPasswd{Realm: "here", Path: password}, c.Auth.HTPasswd)
	require.Len(t, c.Notifications.Endpoints, 2)
	require.Equal(t, 2*time.Second, c.Notifications.Endpoints[0].Timeout)
	require.Equal(t, "second", c.Notifications.Endpoints[1].Name)
	require.True(t, c.Storage.Delete.Enabled)
	require.Equal(t, "registry", c.Log.Fields["service"])
	require.Equal(t, 4, c.Health.StorageDriver.Threshold)
}

// An unknown variable prevents startup, because it may have been meant to enable authentication.
func TestUnknownVariables(t *testing.T) {
	for name, want := range map[string]string{
		"REGISTRY_AUHT_HTPASSWD_PATH":              "did you mean REGISTRY_AUTH_HTPASSWD_PATH?",
		"REGISTRY_AUTH_HTPASWD_PATH":               "did you mean REGISTRY_AUTH_HTPASSWD_PATH?",
		"REGISTRY_AUTH_HTPASSWD_PASS":              "did you mean REGISTRY_AUTH_HTPASSWD_PATH?",
		"REGISTRY_HTTP_TLS_CERTIFICAT":             "did you mean REGISTRY_HTTP_TLS_CERTIFICATE?",
		"REGISTRY_HTTP_ADDR_PORT":                  "http.addr has no keys below it",
		"REGISTRY_NOTIFICATIONS_ENDPOINTS_3_NAME":  "notifications.endpoints has 0 entries; expected a number from 0 to 0 in place of 3",
		"REGISTRY_NOTIFICATIONS_ENDPOINTS_-1_NAME": "expected a number from 0 to 0 in place of -1",
		"REGISTRY_HTTP_TRUSTED_PROXIES":            "did you mean REGISTRY_HTTP_TRUSTEDPROXIES?",
		"REGISTRY_STORAGE_ELLIPTICS_CHUNK_SIZE":    "did you mean REGISTRY_STORAGE_ELLIPTICS_CHUNKSIZE?",
		"REGISTRY_NOTIFICATION_ENDPOINTS_3_URL":    "did you mean REGISTRY_NOTIFICATIONS_ENDPOINTS_3_URL?",
		"REGISTRY__HTTP_ADDR":                      "did you mean REGISTRY_HTTP_ADDR?",
		"REGISTRY_AUHT":                            "did you mean REGISTRY_AUTH?",
		"REGISTRY_AUT":                             "did you mean REGISTRY_AUTH?",
		"REGISTRY_POLICCY":                         "did you mean REGISTRY_POLICY?",
		"REGSITRY_AUTH":                            "did you mean REGISTRY_AUTH?",      //nolint:misspell // as people type it
		"REGISTY_HTTP_ADDR":                        "did you mean REGISTRY_HTTP_ADDR?", //nolint:misspell // likewise
		"registry_auth_htpasswd_path":              "did you mean REGISTRY_AUTH_HTPASSWD_PATH?",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "secret-value")
			_, err := Default(t.TempDir())
			require.ErrorContains(t, err, "environment: "+name+": ")
			require.ErrorContains(t, err, want)
			require.NotContains(t, err.Error(), "secret-value")
		})
	}
}

// An accidentally empty variable is an error, because it would otherwise erase a setting from the
// file. In this test, that setting is the password file.
func TestEmptyVariables(t *testing.T) {
	password := filepath.Join(t.TempDir(), "htpasswd")
	require.NoError(t, os.WriteFile(password, nil, 0o600))
	file := filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {embedded: /data}}\nauth: {htpasswd: {realm: a, path: "+password+"}}\n")
	for name, where := range map[string]string{
		"REGISTRY_AUTH": "auth", "REGISTRY_AUTH_HTPASSWD_PATH": "auth.htpasswd.path", "REGISTRY_HTTP_TLS": "http.tls",
		"REGISTRY_HTTP_ADDR": "http.addr", "REGISTRY_POLICY": "policy", "REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED": "storage.maintenance.readonly.enabled",
	} {
		for _, empty := range []string{"", " "} {
			t.Run(name, func(t *testing.T) {
				t.Setenv(name, empty)
				_, err := Load(file)
				require.EqualError(t, err, "environment: "+name+": the value is empty; unset the variable, or use null to remove "+where)
			})
		}
	}
	t.Setenv("REGISTRY_AUTH", "null")
	s, err := Load(file)
	require.NoError(t, err)
	require.Empty(t, s.Config.Auth)
}

// An error about a value from the environment names the variable, not a line of the file.
func TestErrorsNameTheVariable(t *testing.T) {
	file := filetest.Temp(t, "config.yml", "version: 0.1\nhttp: {addr: nowhere}\nstorage: {elliptics: {embedded: /data}}\n")
	t.Setenv("REGISTRY_METRICS_REPOSITORIES", "-1")
	t.Setenv("REGISTRY_AUTH", "htpasswd")
	_, err := Load(file)
	require.ErrorContains(t, err, "environment: REGISTRY_METRICS_REPOSITORIES: metrics.repositories: bad value")
	require.ErrorContains(t, err, "environment: REGISTRY_AUTH: auth.htpasswd.path: missing")
	require.ErrorContains(t, err, file+":2: http.addr: ")
}

func TestVariablesThatReplaceRulesAreListed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "config.yml")
	const text = "version: 0.1\nlog: {level: info}\nstorage: {elliptics: {embedded: /data}}\npolicy: {immutable: [{name: all, repositories: [app], tags: [v1]}]}"
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	t.Setenv("REGISTRY_LOG_LEVEL", "warn")
	t.Setenv("REGISTRY_POLICY_IMMUTABLE", "[]")
	t.Setenv("REGISTRY_POLICY_QUOTAS", "[{name: all, repositories: [app], tags: 5}]")
	s, err := Load(file)
	require.NoError(t, err)
	require.Equal(t, []string{"REGISTRY_POLICY_IMMUTABLE"}, s.RuleOverrides)
}

func TestStatusVariablesOfScriptsAreIgnored(t *testing.T) {
	file := filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n")
	for _, name := range []string{"REGISTRY_STATUS", "REGISTRY_STATS", "REGISTRY_STATUS_URL", "registry_status"} {
		t.Setenv(name, "up")
	}
	t.Setenv("REGISTRY_STATUS_NOTICES", "[requests-refused]")
	s, err := Load(file)
	require.NoError(t, err)
	require.Equal(t, []string{"requests-refused"}, s.Config.Status.Notices)
}
