package server_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// These are the kinds of storage of a site.
const (
	onOneServer = "server"
	onGroups    = "groups"
	onMembers   = "cluster"
)

// site is a registry that is in use, with everything that it depends on.
type site struct {
	t       *testing.T
	files   map[string]string       // the files, by the configuration key that names them
	servers map[string]*flakyServer // the remote servers, by the configuration key that names them
	groups  *ellipticstest.Cluster  // nil unless the storage is onGroups
	source  *running                // the registry behind the mirror and the follower
	issuer  *oidctest.Issuer
	client  *client
	bucket  string // the bucket section of the configuration

	// Each registry process has a configuration file. Clients use the first process.
	configs   []string
	processes []*running

	backups, events atomic.Int64 // the writes to the bucket, and the webhook requests
}

const siteSections = `log: {level: error, accesslog: {disabled: true}, audit: %q}
auth:
  htpasswd: {realm: r, path: %q}
  oidc: [{name: ci, issuer: %q, ca: %q, audience: registry, claims: {sub: job}}]
signatures: [{name: release, file: %q}]
notifications: {endpoints: [{name: deploy, url: %q, backoff: 100ms}]}
mirror: {registries: [{name: hub.test, url: %q, username: mirror, passwordfile: %q, private: [upstream]}]}
follow: [{name: hq, url: %q, username: mirror, passwordfile: %q, repositories: [followed], check: 1s}]
policy:
  access:
    - {name: all, repositories: ["**"], push: [alice, "robot:*"], delete: [alice], report: [alice], admin: ["robot:monitor"]}
  immutable: [{name: releases, repositories: [app], tags: [release]}]
  pull: [{name: signed, repositories: [unsigned], signers: [release], mode: enforce}]
  quotas: [{name: app, repositories: [app], tags: 99999}]
`

func startSite(t *testing.T, storage string) *site {
	s := &site{t: t, issuer: oidctest.Start(t, "")}
	s.source = configFile{more: loginsOf(t, "mirror")}.start(t)
	pushImage(t, s.source.url, "mirror", "followed", "first")

	s3 := s3test.NewServer(t)
	s3.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			s.backups.Add(1)
		}
		return false
	})
	s.servers = map[string]*flakyServer{
		"bucket.endpoint":               newFlakyServer(t, forwardTo(t, s3.Options.Endpoint)),
		"mirror.registries[].url":       proxyTo(t, s.source),
		"follow[].url":                  proxyTo(t, s.source),
		"notifications.endpoints[].url": newFlakyServer(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { s.events.Add(1) })),
	}
	s.bucket = strings.Replace(servertest.BucketSection(s3.Options), s3.Options.Endpoint, s.servers["bucket.endpoint"].url, 1)

	newFile := func(content string) string {
		return filetest.Temp(t, "file", content)
	}
	s.files = map[string]string{
		"log.audit":                        newFile(""),
		"auth.htpasswd.path":               passwords(t, "alice"),
		"auth.oidc[].ca":                   newFile(string(s.issuer.PEM)),
		"signatures[].file":                signaturetest.NewSigner(t).KeyFile,
		"bucket.credentials":               s3.Options.Credentials,
		"mirror.registries[].passwordfile": newFile(secrettest.Password("mirror")),
		"follow[].passwordfile":            newFile(secrettest.Password("mirror")),
		"http.tls.certificate":             newFile(""),
	}
	writeKeyPair(t, s.files["http.tls.certificate"], 80)

	sections := s.bucket + fmt.Sprintf(siteSections, s.files["log.audit"], s.files["auth.htpasswd.path"],
		s.issuer.URL, s.files["auth.oidc[].ca"], s.files["signatures[].file"],
		s.servers["notifications.endpoints[].url"].url, s.servers["mirror.registries[].url"].url, s.files["mirror.registries[].passwordfile"],
		s.servers["follow[].url"].url, s.files["follow[].passwordfile"])
	for _, lines := range s.storageLines(storage) {
		listen := fmt.Sprintf("addr: %s\nhost: https://%s\ntls: {certificate: %q, key: %[3]q}", porttest.Address(t), siteName, s.files["http.tls.certificate"])
		s.configs = append(s.configs, configFile{http: listen, elliptics: lines, more: sections}.write(t))
	}
	s.processes = make([]*running, len(s.configs))
	s.start(0, len(s.configs))
	return s
}

// siteName is the name in the certificates of writeKeyPair. No client resolves it.
const siteName = "registry.example.test"

// storageLines returns the lines of storage.elliptics for each process.
func (s *site) storageLines(storage string) []string {
	switch storage {
	case onOneServer:
		return []string{"embedded: " + s.t.TempDir()}
	case onGroups:
		s.groups = ellipticstest.Start(s.t, 1, 2, 3)
		return []string{onCluster(s.groups, 1, 2, 3)}
	}
	return memberLines(s.t, 3)
}

// While an accident lasts, no failure ends by time, however slow the machine is. After its repair,
// the quiet period is short.
var (
	duringAccident = server.WithFailureLimits(failure.Limits{Count: 3, Recovery: time.Hour, Quiet: time.Hour})
	afterRepair    = server.WithFailureLimits(failure.Limits{Count: 3, Recovery: time.Second, Quiet: time.Second})
)

// start starts the processes with an index in [from, to).
func (s *site) start(from, to int) {
	var all sync.WaitGroup
	for i := from; i < to; i++ {
		all.Go(func() {
			s.processes[i] = run(s.t, loadFile(s.t, s.configs[i]), server.WithoutGracePeriods, server.WithoutPatience, duringAccident)
		})
	}
	all.Wait()
	require.False(s.t, s.t.Failed(), "a registry did not start")
}

// stop stops the processes with an index in [from, to).
func (s *site) stop(from, to int) {
	for _, p := range s.processes[from:to] {
		p.stop()
	}
}

// restart restarts the processes one at a time.
func (s *site) restart() {
	for i := range s.processes {
		s.stop(i, i+1)
		s.start(i, i+1)
	}
}

// reload reloads all processes, as an operator would who does not read the log.
func (s *site) reload() {
	for _, p := range s.processes {
		_ = p.Reload()
	}
}

// edit changes all configuration files, and calls apply. The result undoes both.
func (s *site) edit(old, replacement string, apply func()) (undo func()) {
	change := func(old, replacement string) {
		for _, file := range s.configs {
			servertest.Edit(s.t, file, old, replacement)
		}
		apply()
	}
	change(old, replacement)
	return func() { change(replacement, old) }
}

// client uses a site, and notices what goes wrong. It knows nothing about problems.
type client struct {
	*site
	url     string
	http    *http.Client
	status  problemtest.Registry
	revoked string            // the secret of a revoked token
	pushed  map[string][]byte // the acknowledged manifests, by their tags
	rounds  int

	// awaited checks the effects that follow a push in the background. It is nil until the next
	// successful push.
	awaited func() error
}

func newClient(s *site) *client {
	first := s.processes[0]
	// The certificate is self-signed and is replaced during the test, so check only its validity.
	verify := func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		if time.Now().After(leaf.NotAfter) || time.Now().Before(leaf.NotBefore) {
			return errors.New("the certificate is not valid now")
		}
		return leaf.VerifyHostname(siteName)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true, VerifyConnection: verify, CurvePreferences: []tls.CurveID{tls.X25519}}}
	s.t.Cleanup(transport.CloseIdleConnections)
	c := &client{site: s, status: statusOverTLS(first), http: &http.Client{Transport: transport, Timeout: time.Minute}, pushed: map[string][]byte{}}
	c.url = c.status.URL
	_, c.status.Password = first.createToken(s.t, tokens.Token{For: policy.User{Name: "robot:monitor"}}, 0)
	_, c.revoked = first.createToken(s.t, tokens.Token{For: policy.User{Name: "robot:revoked"}}, 0)
	_, err := tokens.New(first.Storage().Store(), tokens.Options{}).Revoke(s.t.Context(), c.revoked)
	require.NoError(s.t, err)
	require.NoError(s.t, errors.Join(c.push("app", "release"), c.push("unsigned", "release"), c.push("running", "release")))
	report := fmt.Appendf(nil, `{"environment": "production", "images": ["%s/running:release"]}`, siteName)
	_, err = c.expect(http.StatusOK, "POST", "/ui/running/report", report, "Content-Type", "application/json")
	require.NoError(s.t, err)
	s.client = c
	return c
}

// expect sends a request as alice, unless the header says otherwise. It fails unless the response
// has the wanted status.
func (c *client) expect(want int, method, path string, body []byte, header ...string) ([]byte, error) {
	r, err := clientAs(c.t, c.url, "alice").Via(c.http).TryExpect(want, method, path, bytes.NewReader(body), header...)
	return r.Content, err
}

func (c *client) putManifest(want int, repository, tag string) ([]byte, error) {
	config := []byte("{}")
	if _, err := c.expect(http.StatusCreated, "POST", "/v2/"+repository+"/blobs/uploads/?digest="+digestOf(config), config); err != nil {
		return nil, err
	}
	manifest := smallManifest(config, c.rounds)
	_, err := c.expect(want, "PUT", "/v2/"+repository+"/manifests/"+tag, manifest, "Content-Type", "application/vnd.oci.image.manifest.v1+json")
	return manifest, err
}

func (c *client) push(repository, tag string) error {
	manifest, err := c.putManifest(http.StatusCreated, repository, tag)
	if err == nil && repository == "app" {
		c.pushed[tag] = manifest
	}
	return err
}

// work does everything once that clients do, and returns what went wrong.
func (c *client) work() error {
	c.rounds++
	c.http.CloseIdleConnections() // A new connection shows the current certificate.
	tag := fmt.Sprint("t", c.rounds)
	var wrong []error
	note := func(_ []byte, err error) { wrong = append(wrong, err) }

	note(c.expect(http.StatusOK, "GET", "/v2/token", nil))
	note(c.expect(http.StatusUnauthorized, "GET", "/v2/token", nil, loginWith(c.revoked)...))
	job := c.issuer.Token(oidctest.Claims{"iss": c.issuer.URL, "aud": "registry", "sub": "job", "exp": time.Now().Add(time.Hour).Unix()})
	note(c.expect(http.StatusOK, "GET", "/v2/token", nil, loginWith(job)...))
	note(c.expect(http.StatusOK, "GET", "/v2/running/manifests/release", nil))
	note(c.expect(http.StatusForbidden, "GET", "/v2/unsigned/manifests/release", nil))
	note(c.putManifest(http.StatusForbidden, "app", "release"))
	layer := pushLayer(c.t, c.source.url, "mirror", "upstream", tag)
	note(c.expect(http.StatusOK, "GET", "/v2/hub.test/upstream/manifests/"+tag, nil))
	note(c.expect(http.StatusOK, "GET", "/v2/hub.test/upstream/blobs/"+layer, nil))

	if c.awaited == nil {
		c.awaited = c.pushAndAwait(tag)
	} else {
		wrong = append(wrong, c.push("app", tag))
	}
	if c.awaited == nil {
		return errors.Join(append(wrong, errors.New("a push has failed"))...)
	}
	for _, tag := range []string{"release", "t1", tag} {
		want, isAcknowledged := c.pushed[tag]
		if !isAcknowledged {
			continue
		}
		got, err := c.expect(http.StatusOK, "GET", "/v2/app/manifests/"+tag, nil)
		if err == nil && !bytes.Equal(got, want) {
			err = fmt.Errorf("the tag %s has other content", tag)
		}
		wrong = append(wrong, err)
	}
	return errors.Join(append(wrong, c.awaited())...)
}

// pushAndAwait pushes a tag here and to the followed registry. It returns a check of the effects
// that should follow, or nil if the push has failed.
func (c *client) pushAndAwait(tag string) func() error {
	backups, events := c.backups.Load(), c.events.Load()
	if c.push("app", tag) != nil {
		return nil
	}
	pushImage(c.t, c.source.url, "mirror", "followed", tag)
	return func() error {
		records, _ := os.ReadFile(c.files["log.audit"])
		switch {
		case !bytes.Contains(records, fmt.Appendf(nil, `"tags":[%q]`, tag)):
			return errors.New("the audit log lacks a push")
		case c.backups.Load() == backups:
			return errors.New("the backup does not advance")
		case c.events.Load() == events:
			return errors.New("no webhook arrives")
		}
		_, err := c.expect(http.StatusOK, "GET", "/v2/followed/manifests/"+tag, nil)
		return err
	}
}
