//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const auditedConfig = `version: 0.1
storage: {elliptics: {embedded: %s, %s}}
policy:
  access:
    - {name: ci, repositories: ["**"], push: ["robot:ci"], pull: ["robot:follower"]}
    - {name: auditors, audit: ["robot:auditor"]}
`

// auditedMachine is a server, or a member of a cluster, with a bucket.
type auditedMachine struct {
	*process
	t            *testing.T
	config, data string
}

func beginAudited(t *testing.T, bucket s3.Options, cluster, more string) *auditedMachine {
	m := &auditedMachine{t: t, data: t.TempDir()}
	m.config = filetest.Temp(t, "config.yml", fmt.Sprintf(auditedConfig, m.data, cluster)+more+servertest.BucketSection(bucket))
	m.process = begin(t, registryLine, exec.Command(program(t, "elliptics-registry"), "serve", "--config", m.config, "--listen", "127.0.0.1:"+freePort(t)))
	return m
}

func (m *auditedMachine) run(args string) string {
	return must(m.t, nil, "elliptics-registry", append(strings.Fields(args), "--config", m.config)...)
}

func (m *auditedMachine) createToken(robot string) (secret string) {
	_, rest, _ := strings.Cut(m.run("token create --for robot:"+robot), "ellreg_")
	return "ellreg_" + strings.Fields(rest)[0]
}

// use pushes and pulls a tag with a token, and returns the events that this causes.
func (m *auditedMachine) use(secret, tag string) []string {
	c := m.api(m.t).As("token", secret)
	c.Pull("shop/app", tag, c.Push("shop/app", registrytest.Image(tag), tag))
	return []string{"push shop/app:" + tag, "pull shop/app:" + tag}
}

// eventsOf returns the pushes and pulls of a token, oldest first, and the gaps in the trail.
func (m *auditedMachine) eventsOf(secret, auditor string) (events, gaps []string) {
	c := m.api(m.t).As("token", auditor)
	search := registrytest.Decode[struct{ Search string }](m.t, c.PostJSON(http.StatusOK, "/ui/audit/search", fmt.Sprintf(`{"q": %q}`, secret)).Content)
	for line := range strings.Lines(c.Expect(http.StatusOK, "GET", "/ui/audit/download?q="+search.Search, nil).Text()) {
		switch e := registrytest.Decode[trail.Entry](m.t, line); {
		case e.Action == trail.ActionGap:
			gaps = append(gaps, e.Reason)
		case len(e.Tags) > 0:
			events = slices.Insert(events, 0, e.Action+" "+e.Repository+":"+e.Tags[0])
		}
	}
	return events, gaps
}

// awaitUpload waits until the bucket has a number of pushes and pulls by robot:ci.
func awaitUpload(t *testing.T, fake *s3test.Server, count int) {
	isOfCI := func(e trail.Entry) bool { return e.User == "robot:ci" && len(e.Tags) > 0 }
	places := []trail.Place{{Source: trail.Bucket{Client: fake.Client(t)}}}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		found, err := trail.Search(t.Context(), places, trail.Query{Kinds: []trail.Kind{trail.Changes, trail.Pulls}, Match: isOfCI, Limit: 100})
		require.NoError(c, err)
		require.Len(c, found.Entries, count)
	}, 5*time.Minute, 200*time.Millisecond)
}

func TestTrailSurvivesASite(t *testing.T) {
	t.Parallel()
	clocktest.AvoidMidnight() // A server closes its files then, so its crash would leave no gap.
	fake := s3test.NewServer(t)
	hq := beginAudited(t, fake.Options, "", "")
	require.NoError(t, hq.await())
	ci, auditor := hq.createToken("ci"), hq.createToken("auditor")
	want := hq.use(ci, "1")

	second := fake.Options
	second.URL += "-dr"
	follow := fmt.Sprintf("follow: [{name: hq, url: %q, repositories: ['**'], username: token, passwordfile: %s}]\n", hq.url(""), filetest.Temp(t, "token", hq.createToken("follower")))
	dr := beginAudited(t, second, "", follow)
	require.NoError(t, dr.await())
	require.Eventually(t, func() bool {
		_, err := command(t, nil, "elliptics-registry", "history", "shop/app:1", "--config", dr.config)
		return err == nil
	}, time.Minute, 200*time.Millisecond)
	hq.run("bucket sync")
	dr.run("bucket sync")
	awaitUpload(t, fake, len(want))
	hq.kill()
	require.NoError(t, os.RemoveAll(hq.data))

	dr.run("follow promote hq")
	require.Contains(t, dr.run("import "+fake.Options.URL+" --logins-only"), "of the audit trail")
	want = append(want, dr.use(ci, "2")...)
	events, gaps := dr.eventsOf(ci, auditor)
	require.Equal(t, want, events)
	require.Contains(t, fmt.Sprint(gaps), "may be missing, because their process has crashed")
}

func TestTrailSurvivesAMachine(t *testing.T) {
	t.Parallel()
	fake := s3test.NewServer(t)
	secret := filetest.Temp(t, "secret", must(t, nil, "elliptics-registry", "cluster", "secret"))
	names := []string{"127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t)}
	var machines []*auditedMachine
	for _, name := range names {
		cluster := fmt.Sprintf("cluster: [%s], secret: %s, clusterlisten: %q, stalereads: all", strings.Join(names, " "), secret, name)
		machines = append(machines, beginAudited(t, fake.Options, cluster, ""))
	}
	for _, m := range machines {
		require.NoError(t, m.await())
	}
	survivor := machines[0]
	require.Eventually(t, func() bool {
		_, err := command(t, nil, "elliptics-registry", "cluster", "status", "--config", survivor.config)
		return err == nil
	}, time.Minute, 200*time.Millisecond)
	ci, auditor := survivor.createToken("ci"), survivor.createToken("auditor")
	var want []string
	for i, m := range machines {
		want = append(want, m.use(ci, fmt.Sprint(i))...)
	}
	awaitUpload(t, fake, len(want))
	events, gaps := survivor.eventsOf(ci, auditor)
	require.Equal(t, want, events, "each record is listed once")
	require.Len(t, gaps, 1, "only the beginning of the trail")

	machines[2].kill()
	require.NoError(t, os.RemoveAll(machines[2].data))
	awaitHTTP(t, survivor.url("/readyz"), http.StatusOK)
	events, gaps = survivor.eventsOf(ci, auditor)
	require.Equal(t, want, events)
	require.Contains(t, fmt.Sprint(gaps), fmt.Sprintf("the machine %q could not be searched", names[2]))

	t.Log("without a quorum")
	machines[1].kill()
	require.Eventually(t, func() bool {
		return survivor.api(t).As("token", ci).Status("HEAD", "/v2/shop/app/manifests/2") == http.StatusOK
	}, time.Minute, 200*time.Millisecond)
	awaitUpload(t, fake, len(want)+1)
}

// On a full disk, pulls keep working, and the search says what it lacks.
func TestTrailOnFullDisk(t *testing.T) {
	t.Parallel()
	m := &auditedMachine{t: t, data: smallDisk(t, 128<<20)}
	m.config = filetest.Temp(t, "config.yml", fmt.Sprintf(auditedConfig, m.data, ""))
	m.process = serve(t, "--config", m.config)
	ci, auditor := m.createToken("ci"), m.createToken("auditor")
	want := m.use(ci, "1")
	c := m.api(t).As("token", ci)
	large := blobSource{size: 200 << 20}.sum()
	_, err := c.TryExpect(http.StatusCreated, "POST", "/v2/shop/app/blobs/uploads/?digest="+large.digest, large.content())
	require.Error(t, err)

	c.Expect(http.StatusOK, "GET", "/v2/shop/app/manifests/"+string(registrytest.Image("1").Digest), nil)
	events, gaps := m.eventsOf(ci, auditor)
	require.Equal(t, want, events)
	require.Contains(t, fmt.Sprint(gaps), "pulls were only counted, because the disk was full. Missing records: 1.")
}
