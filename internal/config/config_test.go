package config_test

import (
	"crypto/x509"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

// embedded is a configuration to which sections can be added.
const embedded = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"

// inStorage returns a configuration with additional sections under storage.
func inStorage(sections string) string {
	return "version: 0.1\nstorage:\n  elliptics: {embedded: /data}\n" + sections
}

// keyPair returns the files of a certificate and of its key.
func keyPair(t *testing.T) (certificate, key string) {
	return certtest.Issue(t, nil, x509.Certificate{}).Write(t, t.TempDir())
}

// Every mistake is rejected before startup, with the key's name and what was expected.
// One error names all the required keys that are missing, and pasting its lines repairs the file.
func TestMissingKeysCanBePasted(t *testing.T) {
	advice := regexp.MustCompile(`(?m)add this line(?: to the section (\w+))?: (.*)$`)
	for text, missing := range map[string]int{
		"mirror: {registries: [{name: docker.io}]}\n":                                                           2,
		"version: 0.1\nstorage:\n  delete: {enabled: true}\n":                                                   1,
		"http:\n  addr: :5000\nauth: {htpasswd: {realm: r, path: " + file(t, "") + "}}\npolicy: {access: []}\n": 3,
	} {
		_, err := config.Load(file(t, text))
		require.Error(t, err)
		lines := advice.FindAllStringSubmatch(err.Error(), -1)
		require.Len(t, lines, missing, err.Error())
		for _, line := range lines {
			if section := line[1]; section != "" {
				text = strings.Replace(text, section+":\n", section+":\n  "+line[2]+"\n", 1)
			} else {
				text += line[2] + "\n"
			}
		}
		_, err = config.Load(file(t, text))
		require.NoError(t, err, text)
	}
}

func TestBadConfigurations(t *testing.T) {
	exists := file(t, "x")
	certificate, key := keyPair(t)
	_, other := keyPair(t)
	for text, want := range map[string]string{
		"":               "the file is empty; begin it with the lines `version: 0.1` and",
		"storage: [":     ":1: the [ is never closed",
		"just a text":    "expected keys with values",
		"version: 0.1\n": "storage",
		"storage: {elliptics: {embedded: /data}}\n":                                                                                     "version: missing; add this line: version: 0.1",
		"version: 0.2\nstorage: {elliptics: {embedded: /data}}\n":                                                                       `version: bad value "0.2"; expected 0.1`,
		embedded + "version: 0.1\n":                                                                                                     `:3: key "version" already set in line 1`,
		"version: 0.1\nstorage: elliptics\n":                                                                                            `storage: bad value "elliptics"; expected the keys cache, delete, elliptics,`,
		"version: 0.1\nstorage: {}\n":                                                                                                   "storage.elliptics: missing",
		"version: 0.1\nstorage: {delete: {enabled: true}}\n":                                                                            "storage.elliptics: missing",
		"version: 0.1\nstorage: {elliptics: }\n":                                                                                        "storage.elliptics.nodes: missing",
		"version: 0.1\nstorage: {elliptics: [db1]}\n":                                                                                   "storage.elliptics: bad value; expected the keys nodes or embedded",
		"version: 0.1\nstorage: {elliptics: {nodes: db1}}\n":                                                                            "storage.elliptics.nodes: ",
		"version: 0.1\nstorage: {elliptics: {node: a:1:2}}\n":                                                                           "storage.elliptics.node: unknown key; did you mean nodes?",
		"version: 0.1\nstorage: {filesystem: {rootdirectory: /x}}\n":                                                                    "storage.filesystem: this registry stores images in Elliptics; set storage.elliptics",
		"version: 0.1\nstorage: {elliptics: {embedded: /data}, filesystem: {}}\n":                                                       "storage.filesystem: unknown key",
		"version: 0.1\nstorage: {elliptics: {embedded: /data}, delet: {enabled: true}}\n":                                               "storage.delet: unknown key; did you mean delete?",
		inStorage("  delete: true\n"):                                                                                                   `storage.delete: bad value "true"; expected the keys enabled`,
		inStorage("  delete: {enable: true}\n"):                                                                                         "storage.delete.enable: unknown key; did you mean enabled?",
		inStorage("  delete: {enabled: maybe}\n"):                                                                                       `storage.delete.enabled: bad value "maybe"; expected true or false`,
		inStorage("  maintenance: {readonly: true}\n"):                                                                                  `storage.maintenance.readonly: bad value "true"; expected the keys enabled`,
		inStorage("  maintenance: {readonly: {enabled: 1}}\n"):                                                                          `storage.maintenance.readonly.enabled: bad value "1"; expected true or false`,
		inStorage("  maintenance: {readonly: {enable: true}}\n"):                                                                        "storage.maintenance.readonly.enable: unknown key; did you mean enabled?",
		inStorage("  maintenance: {uploadpurging: false}\n"):                                                                            `storage.maintenance.uploadpurging: bad value "false"; expected the keys age, dryrun, enabled`,
		inStorage("  maintenance: {uploadpurging: {age: 168}}\n"):                                                                       `storage.maintenance.uploadpurging.age: bad value "168"; expected a duration with its unit, such as 168h`,
		inStorage("  maintenance: {uploadpurging: {every: 1h}}\n"):                                                                      "storage.maintenance.uploadpurging.every: unknown key",
		embedded + "htpp: {addr: ':5000'}\n":                                                                                            "htpp: unknown key; did you mean http?",
		embedded + "http: {adr: ':5000'}\n":                                                                                             "http.adr: unknown key; did you mean addr?",
		embedded + "http: ':5000'\n":                                                                                                    `http: bad value ":5000"; expected the keys addr,`,
		embedded + "http: {addr: 5000}\n":                                                                                               `http.addr: bad value "5000"; expected host:port`,
		embedded + "http: {addr: ':99999'}\n":                                                                                           `http.addr: bad value ":99999"; expected host:port`,
		embedded + "http: {addr: '*:5000'}\n":                                                                                           `or :5000 for all addresses`,
		embedded + "http: {addr: ':5000', debug: {addr: ':5000'}}\n":                                                                    `http.debug.addr: bad value ":5000"; expected another address than http.addr`,
		embedded + "http: {addr: [a]}\n":                                                                                                "http.addr: bad value; expected a text",
		embedded + "http: {net: udp}\n":                                                                                                 `http.net: bad value "udp"; expected tcp or unix`,
		embedded + "http: {host: registry.example.org}\n":                                                                               `http.host: bad value "registry.example.org"; expected the registry's address`,
		embedded + "http: {prefix: registry/}\n":                                                                                        `http.prefix: bad value "registry/"; expected a path`,
		embedded + "http: {relativeurls: maybe}\n":                                                                                      `http.relativeurls: bad value "maybe"; expected true or false`,
		embedded + "http: {trustedproxies: [10.0.0.0/8, everybody]}\n":                                                                  `http.trustedproxies: bad value "everybody"; expected an address or a network`,
		embedded + "http: {maxchunk: 100 parts}\n":                                                                                      `http.maxchunk: bad value "100 parts"; expected`,
		embedded + "http: {trustedproxis: [10.0.0.0/8]}\n":                                                                              "http.trustedproxis: unknown key; did you mean trustedproxies?",
		embedded + "metrics: {repositories: 5000}\n":                                                                                    `metrics.repositories: bad value "5000"; expected a number up to 1000`,
		embedded + "metrics: {repos: 5}\n":                                                                                              "metrics.repos: unknown key",
		embedded + "http: {draintimeout: soon}\n":                                                                                       `http.draintimeout: bad value "soon"; expected a duration, such as 30s`,
		embedded + "http: {draintimeout: 60}\n":                                                                                         `http.draintimeout: bad value "60"; expected a duration with its unit, such as 60s`,
		embedded + "http: {draintimeout: -5s}\n":                                                                                        `http.draintimeout: bad value`,
		embedded + "http: {debug: {addr: '5001'}}\n":                                                                                    `http.debug.addr: bad value "5001"; expected host:port`,
		embedded + "http: {debug: {prometheus: {path: metrics}}}\n":                                                                     `http.debug.prometheus.path: bad value "metrics"; expected a path`,
		embedded + "http: {debug: {prometeus: {}}}\n":                                                                                   "http.debug.prometeus: unknown key; did you mean prometheus?",
		embedded + "http: {tls: {certificate: a.pem}}\n":                                                                                "http.tls: certificate and key are both needed",
		embedded + "http: {tls: {certificate: a, key: b, letsencrypt: {cachefile: c}}}\n":                                               "http.tls: certificate and letsencrypt cannot be combined",
		embedded + "http: {tls: {letsencrypt: {hosts: [r.example.org]}}}\n":                                                             "http.tls.letsencrypt.cachefile: missing: there would be no TLS",
		embedded + "http: {tls: {clientcas: [" + certificate + "]}}\n":                                                                  "http.tls.clientcas: given without http.tls.certificate",
		embedded + "http: {tls: {certificate: " + certificate + ", key: " + key + ", minimumtls: tls1.1}}\n":                            `http.tls.minimumtls: bad value "tls1.1"; expected tls1.2 or tls1.3`,
		embedded + "http: {tls: {certificate: /no/such.pem, key: /no/such.key}}\n":                                                      "http.tls.certificate, http.tls.key: open /no/such.pem",
		embedded + "http: {tls: {certificate: " + certificate + ", key: " + other + "}}\n":                                              ": tls: private key does not match public key",
		embedded + "http: {tls: {certificate: " + certificate + ", key: " + key + ", clientcas: [" + key + "]}}\n":                      "holds no certificate in PEM",
		embedded + "http: {tls: {certificate: " + certificate + ", key: " + key + ", clientauth: always}}\n":                            `http.tls.clientauth: bad value "always"; expected request-client-cert,`,
		embedded + "http: {tls: {certificate: " + certificate + ", key: " + key + ", ciphersuites: [TLS_RSA_WITH_RC4_128_SHA]}}\n":      `http.tls.ciphersuites: bad value "TLS_RSA_WITH_RC4_128_SHA"`,
		embedded + "log: {level: loud}\n":                                                                                               `log.level: bad value "loud"; expected error, warn, info or debug`,
		embedded + "log: {formatter: xml}\n":                                                                                            `log.formatter: bad value "xml"; expected text, json or logstash`,
		embedded + "log: {accesslog: {disable: true}}\n":                                                                                "log.accesslog.disable: unknown key; did you mean disabled?",
		embedded + "auth: {silly: {realm: x, service: s}}\n":                                                                            "auth.silly: unknown key; known are accounts, htpasswd, oidc, token",
		embedded + "auth: {htpasswd: {realm: x}, token: {}}\n":                                                                          "auth: bad value; expected one of htpasswd and token",
		embedded + "auth: {htpasswd: {realm: x}}\n":                                                                                     "auth.htpasswd.path: missing",
		embedded + "auth: {htpasswd: {realm: x, path: /no/such/file}}\n":                                                                "auth.htpasswd.path: stat /no/such/file: no such file or directory",
		embedded + "auth: {htpasswd: {realm: x, relm: x, path: " + exists + "}}\n":                                                      "auth.htpasswd.relm: unknown key; did you mean realm?",
		embedded + "auth: {token: {realm: x, service: s, issuer: z}}\n":                                                                 "auth.token.rootcertbundle: missing; give this key or jwks",
		embedded + "auth: {token: {realm: x, service: s, issuer: z, jwks: " + exists + ", autoredirect: 1}}\n":                          `auth.token.autoredirect: bad value "1"; expected true or false`,
		embedded + "middleware: {storge: []}\n":                                                                                         "middleware.storge: unknown key; did you mean storage?",
		embedded + "notifications: {endpoints: [{name: a, url: x}]}\n":                                                                  `notifications.endpoints[0].url: bad value; expected an address`,
		embedded + "notifications: {endpoints: [{url: 'http://x'}]}\n":                                                                  "notifications.endpoints[0].name: missing",
		embedded + "notifications: {endpoints: [{name: a, url: 'http://x', timeout: 500}]}\n":                                           `notifications.endpoints[0].timeout: bad value "500"; expected a duration with its unit`,
		embedded + "notifications: {endpoints: [{name: a, url: 'http://x', treshold: 5}]}\n":                                            "notifications.endpoints[0].treshold: unknown key; did you mean threshold?",
		embedded + "notifications: {endpoints: [{name: a, url: 'http://x', problems: true}]}\n":                                         `endpoints[0].problems: Distribution's format has no problems; add "format: chat"`,
		embedded + "notifications: {endpoints: [{name: a, url: 'http://x', format: chat, problems: true, tags: [a]}]}\n":                "endpoints[0].tags: an endpoint with problems gets no events",
		embedded + "notifications: {endpoints: [{name: a, url: 'http://x', format: chat, problems: true, ignore: {untagged: true}}]}\n": "endpoints[0].ignore: an endpoint with problems gets no events",
		embedded + "proxy: {remoteurl: registry-1.docker.io}\n":                                                                         `proxy.remoteurl: bad value "registry-1.docker.io"; expected an address`,
		embedded + "proxy: {remoteurl: 'http://localhost:5000'}\n":                                                                      `proxy.remoteurl: bad value "http://localhost:5000"; expected the address of another registry`,
		embedded + "proxy: {remoteurl: 'https://x', ttl: 7}\n":                                                                          `proxy.ttl: bad value "7"; expected a duration with its unit`,
		embedded + "health: {storagedriver: {interval: 10}}\n":                                                                          `health.storagedriver.interval: bad value "10"; expected a duration with its unit`,
		embedded + "health: {storagedriver: {treshold: 3}}\n":                                                                           "health.storagedriver.treshold: unknown key; did you mean threshold?",
		embedded + "health: {http: [{uri: x}]}\n":                                                                                       `health.http[0].uri: bad value "x"; expected an address`,
		embedded + "health: {tcp: [{addr: x}]}\n":                                                                                       `health.tcp[0].addr: bad value "x"; expected host:port`,
		embedded + "health: {file: [{interval: 5s}]}\n":                                                                                 "health.file[0].file: missing",
		embedded + "validation: {manifests: {urls: {allow: ['(']}}}\n":                                                                  `validation.manifests.urls.allow: bad value "("; expected regular expressions`,
		embedded + "validation: {manifests: {indexes: {platforms: some}}}\n":                                                            `validation.manifests.indexes.platforms: bad value "some"; expected all, none or list`,
		embedded + "catalog: {maxentries: lots}\n":                                                                                      `catalog.maxentries: bad value "lots"; expected a number`,
	} {
		path := file(t, text)
		_, err := config.Load(path)
		if err == nil {
			t.Errorf("accepted: %s", text)
			continue
		}
		require.Regexp(t, "^"+regexp.QuoteMeta(path)+"(:[0-9]+)?: ", err.Error(), text)
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s\nis refused with %v\nexpected %s", text, err, want)
		}
		require.NotContains(t, err.Error(), "\n", "one mistake, one line: %s", text)
	}
	_, err := config.Load("/no/such/config.yml")
	require.ErrorContains(t, err, "configuration: open /no/such/config.yml: no such file or directory")
}

func TestEveryMistakeIsNamed(t *testing.T) {
	_, err := config.Load(file(t, "version: 0.1\nstorage: {elliptics: {grops: 1}, delte: {}}\nhttp: {adr: x, host: [1]}\nlog: {level: loud}\n"))
	require.Len(t, strings.Split(err.Error(), "\n"), 5)
	_, err = config.Load(file(t, "version: 0.1\nstorage: {elliptics: {grops: 1, waittimeout: x}}\nhttp: {addr: x, host: x}\nlog: {formatter: x}\n"))
	require.Len(t, strings.Split(err.Error(), "\n"), 5)
}

func TestSecretsAreNotShown(t *testing.T) {
	for _, text := range []string{
		"http: {secret: [hidden]}\n", "http: {secret: {hidden: 1}}\n",
		"proxy: {password: {hidden: hidden}}\n",
		"auth: {htpasswd: hidden, token: hidden}\n",
		"http: {secret: *hidden}\n", "http: {secret:hidden}\n",
		"notifications: {endpoints: ['http://localhost/hidden']}\n",
		"mirror: {registries: [{name: 'robot:hidden@localhost'}]}\n",
	} {
		_, err := config.Load(file(t, embedded+text))
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "hidden", text)
	}
}

// The settings that Distribution documents are accepted.
func TestGoodConfiguration(t *testing.T) {
	certificate, key := keyPair(t)
	exists := file(t, "x")
	s, err := config.Load(file(t, `version: 0.1
log:
  accesslog: {disabled: true}
  level: debug
  formatter: json
  fields: {service: registry, environment: staging}
  hooks:
    - {type: mail, disabled: true, levels: [panic], options: {smtp: {addr: "mail:25", username: u, password: p, insecure: true}, from: a@b, to: [c@d]}}
storage:
  elliptics: {embedded: /data, groups: [1]}
  delete: {enabled: false}
  redirect: {disable: true}
  cache: {blobdescriptor: redis, blobdescriptorsize: 10000}
  tag: {concurrencylimit: 8}
  maintenance: {uploadpurging: {enabled: true, age: 24h}, readonly: {enabled: false}}
auth:
  htpasswd: {realm: basic, path: `+exists+`}
http:
  addr: localhost:5000
  net: tcp
  prefix: /my/
  host: https://registry.example.org:5000
  secret: 12345
  relativeurls: false
  draintimeout: 60s
  headers: {X-Content-Type-Options: [nosniff]}
  debug: {addr: "localhost:5001", prometheus: {enabled: true, path: /metrics}}
  http2: {disabled: false}
  h2c: {enabled: false}
  tls: {certificate: `+certificate+`, key: `+key+`, clientcas: [`+certificate+`], clientauth: verify-client-cert-if-given, minimumtls: tls1.3, ciphersuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_RSA_WITH_AES_128_GCM_SHA256, TLS_RSA_WITH_AES_256_CBC_SHA]}
notifications:
  events: {includereferences: true}
  endpoints:
    - {name: alistener, disabled: false, url: "https://my.listener.com/event", headers: {Authorization: [x]}, timeout: 1s, threshold: 10, backoff: 1s, ignoredmediatypes: [application/octet-stream], ignore: {mediatypes: [a], actions: [pull]}}
redis: {addrs: ["localhost:6379"], password: x, db: 0, dialtimeout: 10ms, maxidleconns: 16, tls: {certificate: a, key: b, rootcas: [c]}}
health:
  storagedriver: {enabled: true, interval: 10s, threshold: 3}
  file: [{file: /path, interval: 10s}]
  http: [{uri: "http://server.to.check", headers: {A: [b]}, statuscode: 200, timeout: 3s, interval: 10s, threshold: 3}]
  tcp: [{addr: "redis:6379", timeout: 3s, interval: 10s, threshold: 3}]
proxy: {remoteurl: "https://registry-1.docker.io", username: u, password: p, ttl: 168h}
validation: {manifests: {urls: {allow: ["^https?://"], deny: []}, indexes: {platforms: list, platformlist: [{architecture: amd64, os: linux}]}}}
middleware: {repository: [{name: x, disabled: true, options: {a: b}}]}
catalog: {maxentries: 100}
tags: {maxtags: 100}
policy: {repository: {classes: [image, plugin]}}
`))
	require.NoError(t, err)
	require.Equal(t, "12345", s.Config.HTTP.Secret)
	require.Equal(t, "/data", s.Storage.Embedded)
	require.Equal(t, config.UploadPurging{Enabled: true, Age: 24 * time.Hour}, s.Config.Storage.Maintenance.UploadPurging)
}

func TestBadEnvironment(t *testing.T) {
	for name, c := range map[string]struct{ value, want string }{
		"REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY": {"/x", "this registry stores images in Elliptics"},
		"REGISTRY_STORAGE":                          {"inmemory", "storage.inmemory: this registry stores images in Elliptics"},
		"REGISTRY_STORAGE_ELLIPTICS_GROPS":          {"1", "unknown variable; did you mean REGISTRY_STORAGE_ELLIPTICS_GROUPS?"},
		"REGISTRY_STORAGE_ELLIPTICS_GROUPS":         {"one", `storage.elliptics.groups: bad value "one"`},
		"REGISTRY_HTTP_DRAINTIMEOUT":                {"60", "http.draintimeout: bad value"},
		"REGISTRY_LOG_LEVEL":                        {"loud", `REGISTRY_LOG_LEVEL: log.level: bad value "loud"; expected error, warn`},
		"REGISTRY_AUTH":                             {"silly", "auth.silly: unknown"},
		"REGISTRY_HTTP_ADDR":                        {"5000", `http.addr: bad value "5000"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, c.value)
			_, err := config.Load(file(t, embedded))
			require.ErrorContains(t, err, c.want)
			_, err = config.Default(t.TempDir())
			require.ErrorContains(t, err, c.want)
		})
	}
}
