package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const trailRules = `
policy:
  access:
    - {name: images, repositories: ["**"], pull: [bob], push: [lea, root], delete: [lea]}
    - {name: operators, admin: [root]}
    - {name: auditors, audit: [eve]}
`

func trailConfig(t *testing.T) configFile {
	return configFile{more: loginsOf(t, "root", "lea", "bob", "eve") + trailRules}
}

// events returns the action and the object of each event that a search finds, oldest first.
func (r *running) events(query string) (list []string) {
	for _, e := range r.searchAudit(query).Audit {
		if e.Action != "login" {
			list = append([]string{e.Action + " " + e.What}, list...)
		}
	}
	return list
}

func (r *running) trailDir() string { return filepath.Join(r.Storage().Parameters.Embedded, "audit") }

// Clients check a tag before they move it, which is not a pull of its old image.
func TestPusherIsMarkedUntilItPulls(t *testing.T) {
	t.Parallel()
	clocktest.AvoidMidnight()
	r := trailConfig(t).start(t)
	clientAs(t, r.url, "lea").Push("app", registrytest.Image("old"), "1")
	var issued struct{ Token string }
	as(t, "lea").GetJSON(r.url+"/v2/token?scope=repository:app:pull,push", &issued)
	for _, method := range []string{"HEAD", "GET"} {
		anonymous(t).Expect(http.StatusOK, method, r.url+"/v2/app/manifests/1", nil, "Authorization", "Bearer "+issued.Token)
		var v web.PulledBy
		as(t, "lea").GetJSON(r.url+"/ui/pulled/app:1", &v)
		require.Len(t, v.Pullers, 1)
		require.Equal(t, method == "HEAD", v.Pullers[0].PushCheck)
	}
}

func TestPulledByCoversAllImagesOfATag(t *testing.T) {
	t.Parallel()
	longtest.Skip(t)
	r := trailConfig(t).start(t)
	lead := clientAs(t, r.url, "lea")
	platform := registrytest.ImageFor("amd64", registrytest.Layer("layer"))
	index := lead.Push("app", registrytest.Index(platform), "main")
	as(t, "bob").Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/main", nil)
	as(t, "root").Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/"+string(platform.Digest), nil)
	pullers := func(reference string) (list []string) {
		var v web.PulledBy
		as(t, "lea").GetJSON(r.url+"/ui/pulled/"+reference, &v)
		for _, p := range v.Pullers {
			list = append(list, fmt.Sprint(p.User, p.Digests))
		}
		return list
	}
	byTag, byDigest := fmt.Sprintf("bob[%s]", index.Digest), fmt.Sprintf("root[%s]", platform.Digest)
	next := lead.Push("app", registrytest.Image("next"), "main")
	require.ElementsMatch(t, []string{byTag, byDigest}, pullers("app:main"))
	require.Empty(t, pullers("app@"+string(next.Digest)))

	for i := range images.MaxHistory {
		lead.Push("app", registrytest.Image(fmt.Sprint(i)), "main")
	}
	require.Equal(t, []string{byTag}, pullers("app:main"), "after the history has forgotten the image")
}

func TestPulledBy(t *testing.T) {
	t.Parallel()
	clocktest.AvoidMidnight()
	file := trailConfig(t)
	file.audit = true
	r := file.start(t)
	platform := registrytest.ImageFor("amd64", registrytest.Layer("layer"))
	index := clientAs(t, r.url, "lea").Push("app", registrytest.Index(platform), "1.2")
	clientAs(t, r.url, "lea").Push("app", registrytest.Image("other"), "2")
	for range 2 {
		as(t, "bob").Expect(http.StatusOK, "HEAD", r.url+"/v2/app/manifests/1.2", nil)
		as(t, "root").Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/"+string(platform.Digest), nil)
		as(t, "lea").Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/2", nil)
	}
	today := time.Now().UTC().Format(time.DateOnly)
	requirePullers := func(user, reference, client string) {
		t.Helper()
		var v web.PulledBy
		as(t, user).GetJSON(r.url+"/ui/pulled/"+reference, &v)
		require.Equal(t, []auditsearch.Puller{
			{User: "bob", Client: client, Repository: "app", Day: today, Tags: []string{"1.2"}, Digests: []digest.Digest{index.Digest}, IndexOnly: true},
			{User: "root", Client: client, Repository: "app", Day: today, Digests: []digest.Digest{platform.Digest}},
		}, v.Pullers)
		require.Empty(t, v.Notices)
	}
	requirePullers("lea", "app:1.2", "")
	requirePullers("eve", "app@"+string(index.Digest), "127.0.0.1")
	as(t, "bob").Expect(http.StatusForbidden, "GET", r.url+"/ui/pulled/app:1.2", nil)
	anonymous(t).Expect(http.StatusNotFound, "GET", r.url+"/ui/pulled/app:1.2", nil)
	page := func(user, path string) string {
		return as(t, user).Expect(http.StatusOK, "GET", r.url+path, nil, "Accept", "text/html").Text()
	}
	require.Contains(t, page("lea", "/ui/image/app:1.2"), "Pulled by")
	require.NotContains(t, page("bob", "/ui/image/app:1.2"), "Pulled by")
	require.Contains(t, page("eve", "/ui/pulled/app:1.2"), "<small>127.0.0.1</small>")
	require.NotContains(t, page("eve", "/ui/pulled/app:1.2"), `href="/ui/image/`, "an auditor may not open that page")
	require.Contains(t, page("eve", "/ui/access?q=bob"), `href="/ui/pulled/app@`+string(index.Digest))

	require.Equal(t, []string{"pull app:1.2"}, r.events("q=bob"))
	require.NotContains(t, r.events(""), "pull app:1.2")
	require.NotContains(t, filetest.Read(t, r.audit), `"pull"`)

	as(t, "lea").PostJSON(http.StatusOK, r.url+"/ui/commands/repository-rm", `{"repository": "app"}`)
	var deleted web.PulledBy
	as(t, "eve").GetJSON(r.url+"/ui/pulled/app@"+string(index.Digest), &deleted)
	require.Len(t, deleted.Pullers, 2)
}

func TestAuditSearchFindsADeletedTagByItsNameAndItsDigest(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	image := clientAs(t, r.url, "lea").Push("app", registrytest.Image("one"), "1.2")
	clientAs(t, r.url, "lea").Push("app", registrytest.Image("other"), "1.20")
	as(t, "lea").Expect(http.StatusAccepted, "DELETE", r.url+"/v2/app/manifests/1.2", nil)
	host := strings.TrimPrefix(r.url, "http://")
	for _, search := range []string{"app:1.2", string(image.Digest), host + "/app:1.2", host + "/app@" + string(image.Digest)} {
		require.Equal(t, []string{"push app:1.2", "delete app:1.2"}, r.events("q="+search), search)
	}
	require.Empty(t, r.events("q=other.example/app:1.2"))
}

func TestAuditorOnlyReads(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	other := r.changeToken(http.StatusCreated, "lea", "create", `{}`)
	limited := r.changeToken(http.StatusCreated, "eve", "create", `{"repositories": "**"}`)
	onlyAudit := r.changeToken(http.StatusCreated, "root", "create", `{"actions": "audit"}`)
	withToken := func(secret string) registrytest.Client { return registrytest.New(t, "").As("token", secret) }
	for _, c := range []registrytest.Client{as(t, "eve"), withToken(onlyAudit.Secret)} {
		var v web.Access
		c.GetJSON(r.url+"/ui/access", &v)
		require.NotEmpty(t, v.Audit)
		require.Len(t, v.Tokens, 3)
		require.Len(t, v.Directory.Users, 4)
		require.Empty(t, v.Directory.Rules)
		c.Expect(http.StatusOK, "GET", r.url+"/ui/people", nil)
		c.Expect(http.StatusForbidden, "GET", r.url+"/ui/status", nil)
		for action, body := range map[string]string{"revoke": fmt.Sprintf(`{"id": %q}`, other.ID), "rotate": fmt.Sprintf(`{"id": %q}`, other.ID), "create": `{"robot": "ci"}`} {
			status := c.Do("POST", r.url+"/ui/tokens/"+action, []byte(body), "Content-Type", "application/json").StatusCode
			require.Contains(t, []int{http.StatusForbidden, http.StatusNotFound}, status, action)
		}
	}
	for _, c := range []registrytest.Client{as(t, "lea"), withToken(limited.Secret)} {
		require.NotContains(t, c.Expect(http.StatusOK, "GET", r.url+"/ui/access", nil).Text(), "audit")
		c.Expect(http.StatusForbidden, "GET", r.url+"/ui/audit/download", nil)
		c.Expect(http.StatusForbidden, "GET", r.url+"/ui/people", nil)
	}
	proposal := strings.Replace(trailRules, "audit: [eve]", "audit: [bob]", 1)
	require.Contains(t, as(t, "root").PostJSON(http.StatusOK, r.url+"/ui/plan", fmt.Sprintf(`{"configuration": %q}`, proposal)).Text(), `"action": "audit"`)
}

func TestRecordsDescribeTheEffect(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	lea := clientAs(t, r.url, "lea")
	first := lea.Push("app", registrytest.Image("first"), "1", "latest")
	second := lea.Push("app", registrytest.Image("second"), "2")
	untagged := lea.Push("app", registrytest.Image("untagged"))
	lea.PostJSON(http.StatusOK, "/ui/commands/rm", fmt.Sprintf(`{"image": "app@%s"}`, first.Digest))
	require.ElementsMatch(t, []string{"delete app:1", "delete app:latest"}, r.events("q=delete+"+string(first.Digest)))
	lea.PostJSON(http.StatusOK, "/ui/commands/repository-rm", `{"repository": "app"}`)
	require.Equal(t, []string{"delete app:2"}, r.events("q=delete+"+string(second.Digest)))
	require.Len(t, r.events("q=delete+"+string(untagged.Digest)), 1)
}

func TestRefusedPushIsRecordedAsPush(t *testing.T) {
	t.Parallel()
	r := trailConfig(t).start(t)
	for repository, actions := range map[string]string{"pushed": "pull,push", "pulled": "pull"} {
		var issued struct{ Token string }
		clientAs(t, r.url, "eve").GetJSON("/v2/token?scope=repository:"+repository+":"+actions, &issued)
		anonymous(t).Expect(http.StatusForbidden, "HEAD", r.url+"/v2/"+repository+"/blobs/"+digestOf(nil), nil, "Authorization", "Bearer "+issued.Token)
	}
	require.ElementsMatch(t, []string{"push pushed", "pull pulled"}, r.events("q=denied"))
}

func TestUnwritableTrailFailsNoRequest(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.AvoidMidnight() // The notice of a gap ends then.
	r := trailConfig(t).start(t)
	filetest.Write(t, r.trailDir(), "")
	r.pushAs("lea", "app", "1", http.StatusCreated)
	as(t, "eve").Expect(http.StatusForbidden, "GET", r.url+"/v2/app/manifests/1", nil)
	r.statusFor("root").Rehearse(t, "audit-trail-failing", func(p problem.Problem) {
		require.Contains(t, p.Remedy, r.trailDir())
		require.NoError(t, os.Remove(r.trailDir()))
		r.pushAs("lea", "app", "2", http.StatusCreated)
	})
	require.Contains(t, fmt.Sprint(r.statusFor("root").Status(t).Notices), "audit-trail-gap")
	r.restart()
	require.Equal(t, []string{"push app:1", "push app:2"}, r.events("q=app"), "only the refusal is lost")
	require.Contains(t, fmt.Sprint(r.searchAudit("").AuditNotices), "records of changes could not be written")
}

func TestKeepZeroStopsRecording(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	r := trailConfig(t).start(t)
	r.pushAs("lea", "app", "1", http.StatusCreated)
	r.restartWith("log: {", "log: {keep: 0, ")
	r.pushAs("lea", "app", "2", http.StatusCreated)
	require.Contains(t, fmt.Sprint(r.searchAudit("").AuditNotices), "Nothing is being recorded")
	r.restartWith("keep: 0, ", "keep: 30d, ")
	require.Equal(t, []string{"push app:1"}, r.events("q=app"))
	require.Contains(t, fmt.Sprint(r.searchAudit("").AuditNotices), "recording was turned off")
}

func TestTrailAndItsBucket(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	fake := s3test.NewServer(t)
	objects := func() (keys []string) {
		require.NoError(t, fake.Client(t).List(t.Context(), "audit/", func(o s3.Object) error { keys = append(keys, o.Key); return nil }))
		return keys
	}
	file := trailConfig(t)
	file.more += servertest.BucketSection(fake.Options)
	r := file.start(t)
	r.pushAs("lea", "app", "1", http.StatusCreated)
	requireSoon(t, func() bool { return len(objects()) > 0 }, "the trail was not uploaded")

	t.Log("an unreachable bucket")
	fake.Refuse(http.StatusForbidden, "AccessDenied")
	r.pushAs("lea", "app", "2", http.StatusCreated)
	require.Contains(t, fmt.Sprint(r.searchAudit("").AuditNotices), "the bucket could not be searched")
	fake.Intercept(nil)
	r.stop()
	uploaded := objects()

	t.Log("a read-only registry, which has lost its own trail")
	require.NoError(t, os.RemoveAll(r.trailDir()))
	r.restartWith("maintenance: {", "maintenance: {readonly: {enabled: true}, ")
	as(t, "bob").Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/1", nil)
	require.Equal(t, []string{"push app:1", "push app:2", "pull app:1"}, r.events("q=app"))
	require.Empty(t, r.searchAudit("q=app").AuditNotices)
	r.stop()
	require.Equal(t, uploaded, objects())

	t.Log("another registry with the same prefix")
	foreign := trailConfig(t).start(t)
	foreign.pushAs("lea", "other", "1", http.StatusCreated)
	foreign.restartWith("\npolicy:", "\n"+servertest.BucketSection(fake.Options)+"\npolicy:")
	as(t, "eve").Expect(http.StatusOK, "GET", foreign.url+"/ui/people", nil)
	foreign.stop()
	require.Equal(t, uploaded, objects())
}

func TestTrailOnGroupsLiesBesideTheLog(t *testing.T) {
	t.Parallel()
	file := trailConfig(t)
	file.elliptics = oneGroup(t)
	file.audit = true
	r := file.start(t)
	r.pushAs("lea", "app", "1", http.StatusCreated)
	require.DirExists(t, r.audit+".trail")
	require.Equal(t, []string{"push app:1"}, r.events("q=app"))
	require.Contains(t, r.searchAudit("").AuditCoverage.Scope, "only the requests that this machine served")
	machine, err := os.Hostname()
	require.NoError(t, err)
	download := as(t, "eve").Expect(http.StatusOK, "GET", r.url+"/ui/audit/download", nil).Text()
	require.Contains(t, download, `"action":"gap","reason":"The records of all machines other than \"`+machine)
}
