package server_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var eachAccident = flag.Bool("accidents.each", false, "run TestStatusAfterEachAccident")

// accident is something that can happen to a site.
type accident struct {
	name string
	// subject is what the accident changes. Two accidents never have the same subject.
	subject string
	apply   func(*site) (undo func())
}

// processes is the subject of the accidents that stop, reload, restart, or use a registry. They
// begin first and end last, because a registry refuses to load broken files.
const processes = "processes"

// These are the configuration keys of a site that name a file or a remote server.
var (
	fileKeys = []string{
		"log.audit", "auth.htpasswd.path", "signatures[].file", "bucket.credentials", "http.tls.certificate",
		"mirror.registries[].passwordfile", "follow[].passwordfile", "auth.oidc[].ca",
	}
	serverKeys = []string{"bucket.endpoint", "mirror.registries[].url", "follow[].url", "notifications.endpoints[].url"}
)

// fileAccidents create what takes the place of a file.
var fileAccidents = map[string]func(file string) error{
	"is missing":    func(string) error { return nil },
	"is unreadable": func(file string) error { return os.Mkdir(file, 0o700) }, // Permissions would not stop root.
	"is empty":      func(file string) error { return os.WriteFile(file, nil, 0o600) },
	"is garbage":    func(file string) error { return os.WriteFile(file, []byte("garbage\n"), 0o600) },
}

// serverAccidents respond in place of a remote server.
var serverAccidents = map[string]http.HandlerFunc{
	"drops connections": dropConnection,
	"is unavailable":    respondWith(http.StatusServiceUnavailable),
	"limits the rate":   respondWith(http.StatusTooManyRequests),
	"refuses the login": respondWith(http.StatusUnauthorized),
	"is an empty proxy": http.NotFound,
}

func replaceFile(key string, create func(s *site, file string)) func(*site) func() {
	return func(s *site) func() {
		file := s.files[key]
		require.NoError(s.t, os.Rename(file, file+".saved"))
		create(s, file)
		return func() {
			require.NoError(s.t, os.RemoveAll(file))
			require.NoError(s.t, os.Rename(file+".saved", file))
		}
	}
}

// accidents returns what can happen to a site with the given storage.
func accidents(storage string) (list []accident) {
	add := func(subject, name string, apply func(*site) func()) {
		list = append(list, accident{name: subject + " " + name, subject: subject, apply: apply})
	}
	for _, key := range fileKeys {
		for _, name := range slices.Sorted(maps.Keys(fileAccidents)) {
			add(key, name, replaceFile(key, func(s *site, file string) { require.NoError(s.t, fileAccidents[name](file)) }))
		}
	}
	for _, key := range serverKeys {
		for _, name := range slices.Sorted(maps.Keys(serverAccidents)) {
			add(key, name, func(s *site) func() { return s.servers[key].failWith(serverAccidents[name]) })
		}
	}
	// A pull from a hanging upstream would take a minute; see TestOutdatedCacheIsAProblem.
	for _, key := range []string{"bucket.endpoint", "follow[].url", "notifications.endpoints[].url"} {
		add(key, "hangs", func(s *site) func() { return s.servers[key].hang() })
	}
	add("http.tls.certificate", "has expired", replaceFile("http.tls.certificate", func(s *site, file string) { writeKeyPair(s.t, file, -1) }))
	add("auth.oidc[].issuer", "has a new key, and is down", func(s *site) func() {
		s.issuer.SetDown(true)
		s.issuer.Rotate()
		return func() { s.issuer.SetDown(false) }
	})
	add(processes, "serve the deletion of a running image", func(s *site) func() {
		_, err := s.client.expect(http.StatusAccepted, "DELETE", "/v2/running/manifests/release", nil)
		require.NoError(s.t, err)
		return func() {
			require.Eventually(s.t, func() bool { return s.client.push("running", "release") == nil }, accidentTimeout, 100*time.Millisecond)
		}
	})
	add("auth.htpasswd.path", "lacks a user", func(s *site) func() {
		// Passwords that have worked are not stored, so the process must have seen this one.
		_, _ = s.client.expect(http.StatusOK, "GET", "/v2/token", nil)
		return replaceFile("auth.htpasswd.path", func(s *site, file string) { require.NoError(s.t, os.Rename(passwords(s.t, "bob"), file)) })(s)
	})
	add("mirror.registries[].url", "denies its layers", func(s *site) func() {
		return s.servers["mirror.registries[].url"].failWith(withoutBlobs(s.t, s.source, http.StatusForbidden))
	})
	add(processes, "load a rule with a typo", func(s *site) func() { return s.edit("push: [alice,", "push: [alcie,", s.reload) })
	add(processes, "restart with another audience", func(s *site) func() { return s.edit("audience: registry", "audience: other", s.restart) })
	add(processes, "restart", func(s *site) func() {
		s.restart()
		return func() {}
	})
	add(processes, "load a small quota", func(s *site) func() { return s.edit("tags: 99999}", "tags: 1}", s.reload) })
	add(processes, "reload a key that needs a restart", func(s *site) func() { return s.edit("backoff: 100ms", "backoff: 101ms", s.reload) })
	add(processes, "restart without the bucket", func(s *site) func() { return s.edit(s.bucket, "# no bucket\n", s.restart) })
	for count := 1; count <= 2; count++ {
		if storage == onMembers {
			add(processes, fmt.Sprint("stop: ", count), func(s *site) func() {
				s.stop(1, 1+count)
				return func() { s.start(1, 1+count) }
			})
		}
		if storage != onGroups {
			continue
		}
		add("groups", fmt.Sprint("stop: ", count), onNodes(count, func(s *site, i int) func() {
			s.groups.Stop(i)
			return func() { s.groups.Restart(i) }
		}))
		for _, reason := range []wire.Status{wire.ErrNoSpace, wire.ErrReadOnly, wire.ErrAgain} {
			add("groups", fmt.Sprintf("refuse writes with %v: %d", reason, count), onNodes(count, func(s *site, i int) func() {
				return s.groups.Fail(i, wire.CmdWrite, -1, node.Fault{Status: reason}).Stop
			}))
		}
	}
	return list
}

// onNodes applies an accident to the first count Elliptics nodes.
func onNodes(count int, apply func(s *site, i int) (undo func())) func(*site) func() {
	return func(s *site) func() {
		var undos []func()
		for i := range count {
			undos = append(undos, apply(s, i))
		}
		return func() {
			for _, undo := range undos {
				undo()
			}
		}
	}
}

// accidentTimeout is how long the status may disagree with the clients on a busy machine.
const accidentTimeout = 2 * time.Minute

// workUntil lets the client work until done accepts what went wrong.
func (c *client) workUntil(message string, done func(wrong error) bool) {
	c.t.Helper()
	c.awaited = nil
	deadline := time.Now().Add(accidentTimeout)
	// Most of a round's effects take a second to arrive, so more rounds would only cost time.
	for pause := 600 * time.Millisecond; ; pause = min(3*pause/2, 5*time.Second) {
		wrong := c.work()
		if done(wrong) {
			return
		}
		if time.Now().After(deadline) {
			require.Fail(c.t, message, "clients see: %v\nstatus: %+v", wrong, c.status.Status(c.t))
		}
		time.Sleep(pause)
	}
}

// stage applies accidents, and undoes them. The status must agree with the clients after each step.
func (c *client) stage(list ...accident) {
	c.t.Helper()
	setLimits := func(isRepaired bool) {
		for _, p := range c.processes {
			if isRepaired {
				afterRepair(p.Server)
			} else {
				duringAccident(p.Server)
			}
		}
	}
	setLimits(false)
	var undos []func()
	for _, a := range list {
		c.t.Log(a.name)
		undos = append(undos, a.apply(c.site))
	}
	c.workUntil("the status hides a failure", func(wrong error) bool { return wrong == nil || !c.status.ClaimsHealth(c.t) })
	for _, undo := range slices.Backward(undos) {
		undo()
	}
	setLimits(true)
	c.workUntil("the repair does not end the problems", func(wrong error) bool { return wrong == nil && c.status.ClaimsHealth(c.t) })
}

func startHealthySite(t *testing.T, storage string) *client {
	c := newClient(startSite(t, storage))
	c.stage()
	return c
}

// If clients see anything wrong, the status reports a problem. After the repair, it reports none.
// The test knows no problem codes, so that it can find the missing ones.
func TestStatusAgreesWithClients(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seeds := seedtest.Count(3)
	if seeds > 8 {
		debug.SetMemoryLimit(4 << 30) // Many sites at once would keep the garbage collector busy.
	}
	seedtest.Run(t, "seed ", 0, seeds, func(t *testing.T, seed uint64) {
		t.Parallel()
		random := rand.New(rand.NewPCG(seed, 0))
		storage := []string{onOneServer, onGroups, onMembers}[seed%3]
		all := accidents(storage)
		first, second := all[random.IntN(len(all))], all[random.IntN(len(all))]
		chosen := []accident{first, second}
		if first.subject == second.subject || random.IntN(2) == 0 {
			chosen = chosen[:1]
		} else if second.subject == processes {
			slices.Reverse(chosen)
		}
		startHealthySite(t, storage).stage(chosen...)
	})
}

// A second accident can mask the first, so this test stages each accident alone.
func TestStatusAfterEachAccident(t *testing.T) {
	if !*eachAccident {
		t.Skip("run with -accidents.each")
	}
	t.Parallel()
	for _, storage := range []string{onOneServer, onGroups, onMembers} {
		for _, a := range accidents(storage) {
			if storage != onOneServer && a.subject != processes && a.subject != "groups" {
				continue
			}
			t.Run(storage+"/"+a.name, func(t *testing.T) {
				t.Parallel()
				startHealthySite(t, storage).stage(a)
			})
		}
	}
}

// Without the recent failures, clients see a failure while the status claims health. So
// TestStatusAgreesWithClients can fail.
func TestClientsExposeABlindStatus(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := startHealthySite(t, onOneServer)
	server.WithoutRecentFailures(c.processes[0].Server)
	c.edit("tags: 99999}", "tags: 1}", c.reload)
	c.workUntil("the status is not blind", func(wrong error) bool {
		return wrong != nil && strings.Contains(wrong.Error(), "a push has failed") && c.status.ClaimsHealth(t)
	})
}

// keysWithoutAccidents says why the other keys that name a file or a server have no accidents.
var keysWithoutAccidents = map[string]string{
	"auth.token.rootcertbundle":      "it is read only at the start, like auth.oidc[].ca",
	"auth.token.jwks":                "it is read only at the start, like auth.oidc[].ca",
	"follow[].ca":                    "it is read only at the start, like auth.oidc[].ca",
	"mirror.registries[].ca":         "it is read only at the start, like auth.oidc[].ca",
	"proxy.ca":                       "it is read only at the start, like auth.oidc[].ca",
	"proxy.tls.rootcas":              "it is read only at the start, like auth.oidc[].ca",
	"http.tls.clientcas":             "it is read only at the start, like auth.oidc[].ca",
	"http.tls.key":                   "it is the file of http.tls.certificate here",
	"signatures[].timestamps":        "it is read together with signatures[].file",
	"signatures[].issuer":            "it is only compared with certificates",
	"proxy.passwordfile":             "it works like mirror.registries[].passwordfile",
	"health.file[].file":             "a failing check makes the registry unavailable",
	"health.http[].uri":              "a failing check makes the registry unavailable",
	"http.tls.letsencrypt.cachefile": "a site has no certificate authority; see TestProblemsOfLetsEncrypt",
	"auth.oidc[].jwks":               "it is read like the keys of auth.oidc[].issuer",
}

// dependencies returns the configuration keys below prefix that name a file or a server.
func dependencies(t reflect.Type, prefix string) (keys []string) {
	switch t.Kind() {
	case reflect.Pointer:
		return dependencies(t.Elem(), prefix)
	case reflect.Slice:
		return dependencies(t.Elem(), prefix+"[]")
	case reflect.Struct:
		for i := range t.NumField() {
			f := t.Field(i)
			key := strings.TrimPrefix(prefix+"."+strings.ToLower(f.Name), ".")
			switch kind := f.Tag.Get("is"); {
			case f.Anonymous:
				keys = append(keys, dependencies(f.Type, prefix)...)
			case kind == "path" || kind == "url":
				keys = append(keys, key)
			case f.IsExported():
				keys = append(keys, dependencies(f.Type, key)...)
			}
		}
	}
	return keys
}

func TestEveryDependencyHasAccidents(t *testing.T) {
	t.Parallel()
	known := slices.Concat(fileKeys, serverKeys, []string{"auth.oidc[].issuer"}, slices.Collect(maps.Keys(keysWithoutAccidents)))
	require.ElementsMatch(t, known, dependencies(reflect.TypeFor[config.Config](), ""),
		"add a new key to the site in startSite, and to fileKeys or serverKeys")
}

// The mistakes of clients cause no problem, and not even a notice.
func TestMistakesOfClientsAreNoProblems(t *testing.T) {
	t.Parallel()
	source := configFile{}.start(t)
	upstream := proxyTo(t, source)
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "signed/**", "enforce"), "  pull:\n",
		`    - {name: public, repositories: ["hub.test/**"], pull: [anonymous]}
    - {name: eve, admin: [eve]}
  pull:
    - {name: scanned, repositories: ["shop/**"], severity: high, requirescan: true, grace: 0d, mode: enforce}
`, 1)
	more := rules + fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q}]}", upstream.url)
	r := configFile{more: more}.start(t, afterFailures(1))

	pushImage(t, r.url, "alice", "signed/app", "1")
	as(t, "bob").Expect(http.StatusForbidden, "GET", r.url+"/v2/signed/app/manifests/1", nil)
	resp := as(t, "bob").Do("GET", r.url+"/v2/shop/app/manifests/"+string(putScannable(t, r.url).Digest), nil)
	require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode, "the pull awaits a scan: %s", resp.Content)

	random := rand.New(rand.NewPCG(1, 0))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	for range 300 {
		path := pick("/v2/", "/v2/app/", "/v2/hub.test/none/", "/v2/A%20b/", "/ui/", "/hub.test/v2/x/") +
			pick("", "token", "token?scope=%ff", "manifests/1", "manifests/sha256:0", "blobs/"+digestOf(nil), "blobs/uploads/", "blobs/uploads/x",
				"tags/list?n=-1", "referrers/x", "login", "delete", "search?q=(((", "image/x@y")
		login := pick("", basic("alice"), basic("mallory"), "Bearer garbage", "Basic ???", "Bearer ellreg_garbage")
		anonymous(t).Do(pick("GET", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"), r.url+path, []byte(pick("", "{", "{}")), "Authorization", login)
	}

	// This client gives up while the mirror waits for its upstream.
	ctx, cancel := context.WithCancel(t.Context())
	gone := make(chan struct{})
	upstream.failWith(func(w http.ResponseWriter, r *http.Request) {
		cancel()
		<-gone
		http.NotFound(w, r)
	})
	canceled, err := http.NewRequestWithContext(ctx, "GET", r.url+"/v2/hub.test/slow/manifests/1", nil)
	require.NoError(t, err)
	defer close(gone)
	_, err = http.DefaultClient.Do(canceled)
	require.ErrorIs(t, err, context.Canceled)
	status := r.statusFor("eve").Status(t)
	for _, p := range slices.Concat(status.Problems, status.Notices) {
		require.NotContains(t, []string{"requests-failing", "errors-logged", "quota-full", "requests-refused", "storage-empty"}, p.Code, p.Cause)
	}
}
