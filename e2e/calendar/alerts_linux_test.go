//go:build full

package calendar

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestAlertsOfServer(t *testing.T) {
	longtest.Skip(t)
	testAlerts(t, 1)
}

func TestAlertsOfCluster(t *testing.T) {
	longtest.SkipRepetition(t)
	testAlerts(t, 3)
}

func testAlerts(t *testing.T, members int) {
	mountSmallDisk(t) // A skip in the child process would look like a pass.
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		u := newUnattended(t, members)
		for build := range 5 {
			u.pick(build).ci.Push("private/app", registrytest.Image(fmt.Sprint(build)), "latest")
			u.pass(6*day-time.Minute, time.Minute)
		}
		u.pass(day, longStep, 2*time.Minute)
		u.expect()
		u.pass(time.Minute, time.Minute, 5*time.Minute)
		u.expect("started certificate-expiring")
		u.boot(t, 0)
		u.awaitBackup()
		u.pass(2*time.Minute, time.Minute, 25*time.Minute)
		u.expect()
		u.renew(90)
		u.awaitEnd("certificate-expiring")

		u.bucket.Refuse(http.StatusForbidden, "AccessDenied")
		u.pick(0).ci.Push("private/app", registrytest.Image("unsaved"), "latest")
		u.backup = bucket.StateFailing
		u.awaitBackup()
		u.pass(time.Minute, time.Minute, longStep)
		u.expect()
		u.passMinutes(5)
		u.expect("started backup-behind")
		u.bucket.Intercept(nil)
		u.backup = bucket.StateInSync
		u.awaitEnd("backup-behind")

		u.backup = "" // It may fail without space.
		other := filepath.Join(u.disks[0], "other")
		require.ErrorIs(t, os.WriteFile(other, make([]byte, smallDiskSize), 0o600), syscall.ENOSPC)
		_ = u.pick(0).ci.TryPushBlob("private/app", registrytest.Layer(imagestest.Random(1<<20, 1))) // It meets the full disk.
		u.passMinutes(3)
		u.expect("started storage-full")
		require.NoError(t, os.Remove(other))
		u.backup = bucket.StateInSync
		u.awaitEnd("storage-full")
	})
}

// unattended is a registry with a certificate, a backup, and a webhook for problems.
type unattended struct {
	machines
	t            *testing.T
	disks        []string
	certificates string // the directory
	bucket       *s3test.Server
	backup       bucket.State // the state that each step waits for, or ""

	mu       sync.Mutex
	received []string
}

func newUnattended(t *testing.T, members int) *unattended {
	u := &unattended{t: t, certificates: t.TempDir(), bucket: s3test.NewServer(t), backup: bucket.StateInSync}
	receiver := httptest.NewServer(u)
	t.Cleanup(receiver.Close)
	hook := strings.NewReplacer("https://chat.example.com", receiver.URL, "format: chat", "format: cloudevents")
	sections := hook.Replace(fromManual(t, "guide/06-back-up-and-watch.md")) + servertest.BucketSection(u.bucket.Options) + accessRules
	require.NotContains(t, sections, "https://", "give the guide's webhook an address on loopback")
	keys := []string{""}
	if members > 1 {
		keys = clusterKeys(t)
		// Each step of the clock looks like a suspension, after which the members catch up, and
		// /readyz says so.
		sections = "status: {notices: [cluster-degraded, status-incomplete]}\n" + sections
	}
	certificate, key := u.renew(45) // The warning begins on day 31.
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	for _, storage := range keys {
		disk := mountSmallDisk(t)
		s := newSiteIn(t, filepath.Join(disk, "data"), storage, sections)
		servertest.Edit(t, s.config, "http: {", fmt.Sprintf("http: {tls: {certificate: %q, key: %q}, ", certificate, key))
		s.ci = registrytest.New(t, strings.Replace(s.url, "http", "https", 1)).Via(client).As("ci", password)
		u.machines = append(u.machines, s)
		u.disks = append(u.disks, disk)
	}
	u.boot(t, 0)
	u.awaitBackup()
	return u
}

func (u *unattended) renew(days int) (certificate, key string) {
	template := x509.Certificate{DNSNames: []string{"registry.example.test"}, NotAfter: time.Now().AddDate(0, 0, days)}
	return certtest.Issue(u.t, nil, template).Write(u.t, u.certificates)
}

func (u *unattended) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var event struct {
		Type, Subject string
		Data          json.RawMessage
	}
	assert.NoError(u.t, json.NewDecoder(r.Body).Decode(&event))
	assert.NotRegexp(u.t, `private/app|s3://|"description":""`, string(event.Data))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.received = append(u.received, strings.TrimPrefix(event.Type, "elliptics-registry.problem.")+" "+event.Subject)
}

// pass steps the clock. A cluster's read barriers wait for real time, and must finish before the
// next step, which would time them out.
func (u *unattended) pass(steps ...time.Duration) {
	for _, step := range steps {
		clocktest.Advance(u.t, step)
		u.each(func(s *site) {
			if c := s.server.Storage().Cluster; c != nil {
				assert.Eventually(u.t, func() bool { return c.Status(u.t.Context()).MayFail >= 0 }, time.Minute, 10*time.Millisecond)
			}
		})
		u.awaitBackup()
		require.Eventually(u.t, areRoundsFinished, time.Minute, 10*time.Millisecond)
	}
}

// longStep cannot make a backup that is in sync, and thus at most two minutes old, lag by 15. After
// a longer step, one round may see that lag, so a shorter step must follow.
const longStep = 12 * time.Minute

// awaitBackup waits until the backup has the state u.backup, and every member's status knows that.
// A step that came sooner would age the backup further, and turn a brief lag into a lasting one.
func (u *unattended) awaitBackup() {
	if u.backup == "" {
		return
	}
	for _, s := range u.machines {
		store := servertest.Images(u.t, s.server.Storage())
		for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
			stored, err := bucket.ReadStatus(u.t.Context(), store)
			if err == nil && stored.State == u.backup && s.hasProblem("backup-behind") == (u.backup == bucket.StateFailing) {
				break
			}
			require.True(u.t, time.Now().Before(deadline), "the backup is %q instead of %q: %v", stored.State, u.backup, err)
		}
	}
}

func (s *site) hasProblem(code string) bool {
	var status problem.Status
	s.ci.GetJSON("/ui/status", &status)
	return slices.ContainsFunc(status.Problems, func(p problem.Problem) bool { return p.Code == code })
}

// areRoundsFinished reports whether no member is deciding about its messages. A member whose round
// spans a step would miss the next round, and might then send together with another member.
func areRoundsFinished() bool {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // A strings.Builder cannot fail.
	return !strings.Contains(stacks.String(), "alerting.(*Tracker).round")
}

// passMinutes uses steps that are shorter than the delay between two members.
func (u *unattended) passMinutes(n int) { u.pass(slices.Repeat([]time.Duration{time.Minute}, n)...) }

// expect checks all messages since its last call.
func (u *unattended) expect(want ...string) {
	u.t.Helper()
	u.mu.Lock()
	defer u.mu.Unlock()
	require.Equal(u.t, want, u.received)
	u.received = nil
}

func (u *unattended) awaitEnd(code string) {
	u.t.Helper()
	u.passMinutes(3)
	u.pass(longStep, longStep, longStep, longStep, 8*time.Minute)
	u.expect()
	u.passMinutes(5)
	u.expect("ended " + code)
}
