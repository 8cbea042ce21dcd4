package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// typed lists ways to write each kind of value, with one key per kind. Each spelling maps to the
// parsed value, or to "error: " followed by a part of the expected message.
var typed = []struct {
	kind, key string
	section   string // the configuration text, with %s for the value
	forms     map[string]string
	variable  map[string]string // results that differ for environment variables, which have no YAML quotes or tags
}{
	{
		"text", "proxy.password", "proxy: {remoteurl: 'https://r', password: %s}",
		map[string]string{
			"1.10": "1.10", "0123": "0123", "007": "007", "2015": "2015", "1e3": "1e3", "0x10": "0x10", "1_000": "1_000", "yes": "yes", "True": "True",
			"2026-01-02": "2026-01-02", "!Secret1 ": "!Secret1", `"quoted"`: "quoted", "'it''s'": "it's", "12:30:45": "12:30:45", "\u00a0pasted\u00a0": "pasted",
			"[a]": "error: expected a text",
		},
		map[string]string{
			"#Secret1": "#Secret1", "a #b": "a #b", "@a": "@a", "*a": "*a", "%a": "%a", "{a": "{a", "[a]": "[a]", "a: b": "a: b", "&a": "&a", "`a`": "`a`", "|": "|",
			"\u00a0pasted\u00a0": "pasted", " a\n": "a", "'it''s'": "it's",
		},
	},
	{
		"number", "catalog.maxentries", "catalog: {maxentries: %s}",
		map[string]string{"10": "10", `"10"`: "10", "1_0": "10", "10.0": "10", "1.5": "error: expected a number", "ten": "error: expected a number", "010": "error: expected a number", "99999999999": "error: expected a number"},
		nil,
	},
	{
		"boolean", "storage.delete.enabled", "storage: {elliptics: {embedded: /data}, delete: {enabled: %s}}",
		map[string]string{"true": "true", `"true"`: "true", "'True'": "true", "yes": "true", "ON": "true", "off": "false", "1": "error: expected true or false", "enabled": "error: expected true or false"},
		nil,
	},
	{
		"duration", "proxy.ttl", "proxy: {remoteurl: 'https://r', ttl: %s}",
		map[string]string{
			"7d": "168h0m0s", "2w": "336h0m0s", "1d12h": "36h0m0s", "90s": "1m30s", "1h30m": "1h30m0s", `"1h 30m"`: "1h30m0s", "0": "0s", "604800000000000": "168h0m0s",
			"604800": "error: such as 604800s", "7": "error: such as 7d", "99999999": "error: such as 99999999s", "-5s": "error: expected a duration", "soon": "error: expected a duration", "200000d": "error: expected a duration",
		},
		nil,
	},
	{
		"duration in seconds", "elliptics.waittimeout", "storage: {elliptics: {embedded: /data, waittimeout: %s}}",
		map[string]string{"5": "5s", `"5"`: "5s", "5s": "5s", "1d": "24h0m0s", "0": "error: positive duration", "1.5": "error: positive duration"},
		nil,
	},
	{
		"size", "policy.quotas[0].bytes", "policy: {quotas: [{name: a, prefix: a, bytes: %s}]}",
		map[string]string{
			"1000": "1000", "10GB": "10000000000", "10GiB": "10737418240", "10 GiB": "10737418240", "10gib": "10737418240", "1.5KiB": "1536", "500_000": "500000",
			`"1,5GB"`: "error: expected bytes", "-1GB": "error: expected bytes", "0": "error: expected bytes", "10XB": "error: expected bytes",
		},
		nil,
	},
	{
		"size of storage.elliptics", "elliptics.writememory", "storage: {elliptics: {embedded: /data, writememory: %s}}",
		map[string]string{"1GB": "1000000000", "1GiB": "1073741824", "1MB": "error: a size from 16MiB"}, nil,
	},
	{
		"list of words", "http.trustedproxies", "http: {trustedproxies: %s}",
		map[string]string{
			"[127.0.0.1, 10.0.0.0/8]": "[127.0.0.1 10.0.0.0/8]", "127.0.0.1": "[127.0.0.1]", `"127.0.0.1, 10.0.0.0/8"`: "[127.0.0.1 10.0.0.0/8]",
			`"127.0.0.1 10.0.0.0/8"`: "[127.0.0.1 10.0.0.0/8]", `["127.0.0.1,10.0.0.0/8"]`: "[127.0.0.1 10.0.0.0/8]", "[]": "[]", "{a: b}": "error: expected a list", "proxy": "error: an address or a network",
		},
		map[string]string{"{a: b}": "error: an address or a network"},
	},
	{
		"list of nodes", "elliptics.nodes", "storage: {elliptics: {nodes: %s}}",
		map[string]string{`"a:1:2,b:1:2"`: "[a:1:2 b:1:2]", `"a:1:2;b:1:2"`: "[a:1:2 b:1:2]", `["a:1:2,b:1:2"]`: "[a:1:2 b:1:2]"}, nil,
	},
	{
		"patterns of repositories", "policy.immutable[0].repositories", "policy: {immutable: [{name: a, tags: ['*'], repositories: %s}]}",
		map[string]string{
			`["team/**"]`: "[team/**]", `"{a,b}/*"`: "[{a,b}/*]", "[Team/*]": "error: lower case; write team/*", "[/team/*]": "error: write team/*", "[team/]": "error: write team",
			"['localhost:5000/team/*']": "error: write team/*", "'a, b'": "[a b]", "'a {b,c}/*'": "[a {b,c}/*]", "['a, b']": "[a b]",
		},
		nil,
	},
	{
		"patterns of tags", "policy.immutable[0].tags", "policy: {immutable: [{name: a, repositories: ['**'], tags: %s}]}",
		map[string]string{
			"[1.10, 2015, 007]": "[1.10 2015 007]", "1.10": "[1.10]", `["v[0-9]*"]`: "[v[0-9]*]", "['^release-.*']": "error: regular expression", "['v1, v2']": "[v1 v2]", "'[0-9]'": "[[0-9]]",
			"['app:v1']": "error: write v1", "['v1$']": "error: regular expression",
		},
		nil,
	},
	{
		"regular expressions", "validation.manifests.urls.allow", "validation: {manifests: {urls: {allow: %s}}}",
		map[string]string{
			"'^https://a/ ^https://b/'": "[^https://a/ ^https://b/]", "'^https://a/,^https://b/'": "[^https://a/ ^https://b/]", "['^https://a/', '^b c,d']": "[^https://a/ ^b c,d]",
			"'^https://(a, b)/x,y'": "[^https://(a, b)/x,y]", "'[ab]'": "[[ab]]", "'('": "error: expected regular expressions",
		},
		map[string]string{"[ab]": "[ab]"},
	},
	{
		"address", "http.addr", "http: {addr: %s}",
		map[string]string{`"[::]:5000"`: "[::]:5000", "':5000'": ":5000", "5000": "error: expected host:port", "'*:5000'": "error: expected host:port"},
		map[string]string{"[::]:5000": "[::]:5000"},
	},
	{
		"URL", "http.host", "http: {host: %s}",
		map[string]string{"https://r": "https://r", "https://r/v2/": "https://r", "https://r/a/v2": "https://r/a", "r:5000": "error: expected the registry's address"}, nil,
	},
	{
		"path", "elliptics.embedded", "storage: {elliptics: {embedded: %s}}",
		map[string]string{"/data": "/data", "2015": "2015", "~/registry": "/home/alice/registry", "~bob/registry": "error: give the full path"}, nil,
	},
	{
		"choice", "log.level", "log: {level: %s}",
		map[string]string{"warn": "warn", "WARNING": "warn", `"info"`: "info", "loud": "error: expected error, warn, info or debug"}, nil,
	},
	{
		"headers", "http.headers", "http: {headers: %s}",
		map[string]string{"{x-version: [1.10]}": "map[X-Version:[1.10]]", "{X-Name: 'a, b'}": "map[X-Name:[a, b]]", "[a]": "error: expected names and lists"}, nil,
	},
	{
		"values of the log", "log.fields", "log: {fields: {version: %s}}",
		map[string]string{"1.10": "map[version:1.10]", "0123": "map[version:0123]", "5": "map[version:5]"}, nil,
	},
}

// variableOf returns the environment variable for a key, and a configuration that omits the key.
func variableOf(key string) string {
	key = strings.Replace(key, "elliptics.", "storage.elliptics.", 1)
	key = strings.NewReplacer(".", "_", "[", "_", "]", "").Replace(key)
	return "REGISTRY_" + strings.ToUpper(key)
}

func TestTypedForms(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/alice")
	check := func(t *testing.T, key, text, form, want string) {
		s, err := config.Load(file(t, text))
		refusal, refused := strings.CutPrefix(want, "error: ")
		switch {
		case refused && (err == nil || !strings.Contains(err.Error(), refusal)):
			t.Errorf("%s: %v; expected %s", form, err, refusal)
		case !refused && err != nil:
			t.Errorf("%s: %v", form, err)
		case !refused && value(t, s, key) != want:
			t.Errorf("%s is read as %s; expected %s", form, value(t, s, key), want)
		}
	}
	for _, k := range typed {
		t.Run(k.kind, func(t *testing.T) {
			for form, want := range k.forms {
				check(t, k.key, withStorage(strings.Replace(k.section, "%s", form, 1)), form, want)
			}
			if k.key == "log.fields" {
				return // for a map, the entries' names are part of the variable names
			}
			inEnvironment := make(map[string]string)
			for form, want := range k.forms {
				inEnvironment[form] = want
			}
			for form, want := range k.variable {
				inEnvironment[form] = want
			}
			before, after, _ := strings.Cut(k.section, "%s")
			placeholder := map[bool]string{true: "", false: "null"}[strings.HasSuffix(before, "%s")]
			for form, want := range inEnvironment {
				t.Setenv(variableOf(k.key), form)
				check(t, k.key, withStorage(before+placeholder+after), variableOf(k.key)+"="+form, want)
			}
		})
	}
}

// Several files can be given in one string, and a file name may contain a space.
func TestListsOfFiles(t *testing.T) {
	certificate, key := keyPair(t)
	second, _ := keyPair(t)
	dir := filepath.Join(t.TempDir(), "my files, all")
	require.NoError(t, os.Mkdir(dir, 0o700))
	spaced := filepath.Join(dir, "ca.pem")
	pem, err := os.ReadFile(certificate)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(spaced, pem, 0o600))
	for given, want := range map[string][]string{
		certificate: {certificate}, certificate + " " + second: {certificate, second}, certificate + "," + second: {certificate, second},
		"[" + certificate + ", " + second + "]": {certificate, second}, spaced: {spaced}, `"` + spaced + `" ` + second: {spaced, second}, "['" + spaced + "']": {spaced},
	} {
		s, err := config.Load(file(t, withStorage("http: {tls: {certificate: "+certificate+", key: "+key+", clientcas: '"+strings.ReplaceAll(given, "'", "''")+"'}}")))
		require.NoError(t, err, given)
		require.Equal(t, want, s.Config.HTTP.TLS.ClientCAs, given)
		t.Run("variable", func(t *testing.T) {
			t.Setenv("REGISTRY_HTTP_TLS_CLIENTCAS", given)
			s, err := config.Load(file(t, withStorage("http: {tls: {certificate: "+certificate+", key: "+key+"}}")))
			require.NoError(t, err, given)
			require.Equal(t, want, s.Config.HTTP.TLS.ClientCAs, given)
		})
	}
}

// A null value unsets a key, wherever the key was set.
func TestNull(t *testing.T) {
	set := "version: 0.1\nstorage: {elliptics: {embedded: /data, groups: [3], namespace: N, waittimeout: 7s}}\n"
	for _, key := range []string{"GROUPS", "NAMESPACE", "WAITTIMEOUT"} {
		t.Setenv("REGISTRY_STORAGE_ELLIPTICS_"+key, "null")
	}
	want, err := config.ParseParameters(map[string]any{"embedded": "/data"})
	require.NoError(t, err)
	s := mustLoad(t, set)
	require.Equal(t, want, s.Storage)
	for _, null := range []string{"null", "~", ""} {
		s = mustLoad(t, strings.NewReplacer("[3]", null, " N", " "+null, "7s", null).Replace(set))
		require.Equal(t, want, s.Storage)
	}
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_EMBEDDED", "null")
	_, err = config.Load(file(t, set))
	require.ErrorContains(t, err, "storage.elliptics.nodes: missing")
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_NODES", "db1:1025")
	s = mustLoad(t, set)
	require.Equal(t, []string{"db1:1025"}, s.Storage.Nodes)
}

// YAML syntax errors give the line and the cause.
func TestMistakesInYAML(t *testing.T) {
	for text, want := range map[string]string{
		"http:\n  addr: :5000\n   secret: x\n":                 "5: wrong indentation: it begins in column 4, and line 4 in column 3",
		"http:\n    addr: :5000\n  secret: x\n":                "5: wrong indentation: it begins in column 3, and line 4 in column 5",
		"log:\n  level: info\n http:\n  secret: x\n":           "5: wrong indentation: it begins in column 2, and line 4 in column 3",
		"log:\n  fields:\n    - a: 1\n      b: 2\n     c: 3\n": "7: wrong indentation: it begins in column 6, and line 6 in column 7",
		"log:\n  fields:\n    - a\n   - b\n":                   "6: wrong indentation: it begins in column 4, and line 5 in column 5",
		"log: {fields: [a, b}\nhttp: {addr: ':1'}\n":           "3: the { is never closed",
		"http: {secret: \"x}\nlog:\n":                          "3: the \" is never closed",
		"http:\n  addr :5000\n  secret: x\n":                   "4: expected a key and a value; write key: value",
		"http:\n  addr:5000\n":                                 "3: http: the space after the colon is missing; write addr: value",
		"http:\n  secret: a: b\n":                              "4: mapping values are not allowed in this context; text with special characters needs 'quotes'",
		"http:\naddr: :5000\n":                                 "4: addr: unknown key; did you mean http.addr? Then indent the line",
		"http: {<<: 5}\n":                                      "3: <<: expected an alias of a section",
		"http:\n  *name : x\n":                                 "4: * refers to an unknown anchor",
		"http: {addr: :5000}\n":                                "3: did not find expected node content; text with special characters needs 'quotes'",
		"http: {headers: {X Name: [a]}}\n":                     "3: http.headers.X Name: not a valid header name",
		"http: {headers: {X-Name: [\"a\\nb\"]}}\n":             "3: http.headers.X-Name: not a valid header value",
		"http: {adress: ':5000'}\n":                            "3: http.adress: unknown key; did you mean addr?", //nolint:misspell // as people write it
		"policy:\n  quotas:\n    – name: a\n":                  "5: – is a typographic dash; the items of a list begin with -",
		"http: {port: 5000}\n":                                 "3: http.port: unknown key; did you mean addr?",
	} {
		path := file(t, embedded+text)
		_, err := config.Load(path)
		require.ErrorContains(t, err, path+":"+want, text)
		require.NotContains(t, err.Error(), "\n", text)
	}
	for _, text := range []string{
		"version: &version 0.1\nstorage: {elliptics: {embedded: /data}}\nlog: {fields: {&name a: 1, b: {*name : 2}}}\n",
		embedded + "http: {<<: }\n",
	} {
		_, err := config.Load(file(t, text))
		assertNoError(t, err, text)
	}
	_, err := config.Load(file(t, "version: 0.1\nstorage: {eliptics: {embedded: /data}}\n"))
	require.ErrorContains(t, err, "storage.eliptics: unknown key; did you mean elliptics?")
	for elliptics, want := range map[string]string{
		"nodes: db1": `"db1" has no port; write db1:1025`, "nodes: 'http://db1:1025'": "is a URL; write db1:1025",
		"nodes: db1:1025, groups: [1, 1]": "storage.elliptics.groups: bad value: group 1 is listed twice",
	} {
		_, err := config.Load(file(t, "version: 0.1\nstorage: {elliptics: {"+elliptics+"}}\n"))
		require.ErrorContains(t, err, want)
	}
}

// Files are accepted in any encoding that they declare. Other files are rejected with an error that
// gives the line, the cause, and the remedy.
func TestDocuments(t *testing.T) {
	const good = "version: 0.1\nhttp:\n  secret: grün\nstorage: {elliptics: {embedded: /data}}\n"
	wide := func(high, low int) string {
		var b strings.Builder
		for _, u := range utf16.Encode([]rune("\ufeff" + good)) {
			b.WriteByte(byte(u >> high))
			b.WriteByte(byte(u >> low))
		}
		return b.String()
	}
	for name, text := range map[string]string{
		"UTF-8": good, "a byte-order mark": "\ufeff" + good, "UTF-16, little endian": wide(0, 8), "UTF-16, big endian": wide(8, 0),
		"Windows": strings.ReplaceAll(good, "\n", "\r\n"), "a document's marks": "---\n" + good + "...\n", "an empty second document": good + "---\n",
		"merged keys": "version: 0.1\nhttp: {<<: &a {secret: grün}, addr: ':1'}\nstorage: {elliptics: {embedded: /data}}\n",
	} {
		s, err := config.Load(file(t, text))
		if assertNoError(t, err, name) {
			require.Equal(t, "grün", s.Config.HTTP.Secret, name)
		}
	}
	for text, want := range map[string]string{
		good + "---\nauth: {htpasswd: {realm: a, path: /b}}\n": ":6: a second YAML document begins here",
		strings.Replace(good, "grün", "gr\xfcn", 1):            ":3: the line is not valid UTF-8",
		strings.Replace(wide(0, 8)[2:], "\xfc", "u", 1):        ":1: the line has a zero byte; save the file as UTF-8",
		good + "\x00\x00":                                                        ":5: the line has a zero byte",
		good + "\x1b[0m\n":                                                       `:5: the line has the control character "\x1b"`,
		"%YAML 1.2\n---\n" + good:                                                ":1: the directive %YAML 1.2 is not supported",
		strings.Replace(good, "  secret", "\tsecret", 1):                         ":3: the line begins with a tab",
		strings.Replace(good, "  secret", "\u00a0\u00a0secret", 1):               ":3: the key \"\\u00a0\\u00a0secret\" has a no-break space",
		"```yaml\n" + good + "```\n":                                             ":1: ``` is Markdown",
		strings.Replace(good, "grün", "@grün", 1):                                "needs 'quotes'",
		strings.Replace(good, "grün", "*grün", 1):                                "needs 'quotes'",
		good + "log: &a {fields: {a: *a}}\n":                                     ":5: the value of anchor a contains itself",
		"{{ .Values.config }}\n":                                                 ":1: a key must be a name",
		good + "#" + strings.Repeat("x", 4<<20):                                  ": the file is larger than 4 MiB",
		good + "log:\n  fields:\n" + strings.Repeat("    - [a, b, c]\n", 50_001): "more than 200000 keys and values",
	} {
		path := file(t, text)
		_, err := config.Load(path)
		require.ErrorContains(t, err, path+":", want)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "\n")
	}
}

// A file with very many keys is parsed quickly, and the error does not list them all.
func TestManyKeys(t *testing.T) {
	var text strings.Builder
	text.WriteString("version: 0.1\n")
	for i := range 50_000 {
		text.WriteString("key" + strings.Repeat("x", i%7) + string(rune('a'+i%26)) + strings.Repeat("y", i/182%50) + strings.Repeat("z", i/9100) + ": 1\n")
	}
	old, err := config.IsOld([]byte(text.String()))
	require.False(t, old)
	if err != nil {
		require.ErrorContains(t, err, "already set")
	}
}

// An error gives the line of its key. If the key is missing, the error gives the line of the
// section. If an environment variable set the key, the error names that variable.
func TestErrorLocations(t *testing.T) {
	path := file(t, `version: 0.1
storage: {elliptics: {embedded: /data}}
http:
  adr: :5000
notifications:
  endpoints:
    - name: a
      url: http://a
    - url: http://b
`)
	t.Setenv("REGISTRY_LOG_LEVEL", "loud")
	_, err := config.Load(path)
	require.EqualError(t, err, path+":4: http.adr: unknown key; did you mean addr?\n"+
		"environment: REGISTRY_LOG_LEVEL: log.level: bad value \"loud\"; expected error, warn, info or debug\n"+
		path+":9: notifications.endpoints[1].name: missing")
}

// Settings with a surprising effect, or with no effect, cause a warning but are accepted.
func TestWarnings(t *testing.T) {
	path := file(t, embedded+`proxy: {remoteurl: "https://r", ttl: 604800000000000}
log: {hooks: [{type: mail, levels: [error]}]}
policy: {access: [{name: a, repositories: ["x/**"], push: ["robot:ci", users]}]}
middleware: {storage: [{name: redirect, options: {baseurl: "https://cdn"}}]}
`)
	t.Setenv("REGISTRY_PASSWORD", "secret-value")
	t.Setenv("REGISTRY_URL", "")
	t.Setenv("REGISTRY_TAG", "1.0")
	s, err := config.Load(path)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{
		"environment: REGISTRY_PASSWORD: unknown variable, ignored",
		"environment: REGISTRY_TAG: unknown variable, ignored",
		"environment: REGISTRY_URL: unknown variable, ignored",
		path + ":3: proxy.ttl: 604800000000000 is interpreted as nanoseconds; write 168h0m0s",
		path + ":4: log.hooks: ignored: this registry does not send mail; see deploy/monitoring for alerts",
		path + ":6: middleware.storage: ignored: clients download from the registry itself",
	}, s.Warnings)
}

// Without a configuration file, an environment variable can set the data directory, and a flag
// overrides the variable.
func TestDefaultDirectory(t *testing.T) {
	for _, c := range []struct{ variable, flag, want string }{
		{"", "", config.DefaultData}, {"", "/flag", "/flag"}, {"/data", "", "/data"}, {"/data", "/flag", "/flag"}, {"null", "", config.DefaultData},
	} {
		if c.variable != "" {
			t.Setenv("REGISTRY_STORAGE_ELLIPTICS_EMBEDDED", c.variable)
		}
		s, err := config.Default(c.flag)
		require.NoError(t, err)
		require.Equal(t, c.want, s.Storage.Embedded, "%+v", c)
	}
}

// Earlier versions did not expand ~, so they created a directory named "~". That directory may hold
// images.
func TestDirectoryCalledTilde(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/alice")
	path, err := config.ExpandHome("~/registry")
	require.NoError(t, err)
	require.Equal(t, "/home/alice/registry", path)
	require.NoError(t, os.MkdirAll(filepath.Join("~", "registry"), 0o700))
	path, err = config.ExpandHome("~/registry")
	require.NoError(t, err)
	require.Equal(t, "~/registry", path)
}
