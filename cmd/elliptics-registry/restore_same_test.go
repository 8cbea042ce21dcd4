package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/delay"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// sameRules is a configuration with every kind of rule whose decisions depend on the registry's
// stored history.
const sameRules = `
auth: {htpasswd: {realm: test, path: DIR/htpasswd}}
mirror: {registries: [{name: docker.io, url: "http://127.0.0.1:1", delay: 3d}]}
policy:
  access: [{name: all, repositories: ["**"], push: [anna], delete: [anna], scan: [anna], pull: [anonymous]}, {name: admin, admin: [anna]}]
  immutable: [{name: releases, repositories: ["prod/**"], tags: ["v*"]}]
  quotas: [{name: all, repositories: ["**"], bytes: 1GiB, tags: 1000}]
  pull: [{name: production, repositories: ["**", "docker.io/**"], severity: critical, grace: 20d, mode: enforce, approvers: [anna]}]
  retention:
    - {name: newest, repositories: ["ci/**"], tags: ["*"], newest: 2, untagged: 15d}
    - {name: used, repositories: ["prod/**"], tags: ["*"], pushed: 12d, pulled: 20d, untagged: 25d}
`

var (
	sameRepositories = []string{"prod/app", "ci/app", "hq/web"}
	sameTags         = []string{"latest", "stable", "a", "b", "c", "v1"}
)

// After a restore, a registry with a random history of two months must show the same pages and
// command output, and its rules must make the same decisions.
func TestRestoredRegistryIsTheSame(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seedtest.Run(t, "seed", 0, 2, func(t *testing.T, seed uint64) {
		t.Parallel()
		fake := s3test.NewServer(t)
		original, restored := newSiteWithRules(t, fake, ""), newSiteWithRules(t, fake, []string{"", "local: 1GiB, "}[seed%2])
		questions := writeRandomHistory(t, original, int(seed))
		require.NoError(t, original.Start())
		var status bucket.Status
		original.JSON(0, "bucket sync", &status)
		parts := partsOf(t, fake, status.Snapshot)
		for _, kind := range kinds.Names() {
			require.Contains(t, parts, kind, "the random history must use every kind of facts")
		}
		want := answersOf(original, questions)
		require.Contains(t, want["/ui/waiting"], "docker.io/library/debian")
		require.Contains(t, want["/ui/exceptions"], "reason ")
		requireKnownKinds(t, original)
		original.Stop()

		restored.Run(0, "restore "+fake.Options.URL+" --claim --tokens")
		restored.Run(0, "fsck")
		require.NoError(t, restored.Start())
		got := answersOf(restored, questions)
		for _, question := range questions {
			assert.Equal(t, want[question], got[question], question)
		}
		restored.JSON(0, "bucket sync", &status)
		require.Equal(t, parts, partsOf(t, fake, status.Snapshot), "the restored registry has the same catalog")
	})
}

func newSiteWithRules(t *testing.T, fake *s3test.Server, bucketKeys string) *clitest.Site {
	site := clitest.NewSite(t, servertest.BucketSection(fake.Options)+sameRules)
	site.Configure("embedded: ", "reviewwindow: "+distantWindow()+", embedded: ")
	site.Configure("bucket: {", "bucket: {"+bucketKeys)
	site.Configure("DIR/htpasswd", site.Write("htpasswd", clitest.UsersWith(t, "s3cr3t", "anna")))
	return site
}

// partsOf returns the fingerprints of a snapshot's content, for each kind of record that the
// snapshot holds.
func partsOf(t *testing.T, fake *s3test.Server, snapshot string) map[string]string {
	var name layout.Name
	require.NoError(t, name.UnmarshalText([]byte(snapshot)))
	s, err := layout.New(fake.Client(t)).ReadSnapshot(t.Context(), name)
	require.NoError(t, err)
	fingerprints := make(map[string]string)
	for _, p := range s.Parts {
		fingerprints[p.Kind] += p.Fingerprint
	}
	return fingerprints
}

// randomHistory makes random changes to a registry, using every feature that stores data.
type randomHistory struct {
	*clitest.Pusher
	rand   *rand.Rand
	tokens *tokens.Store
	pushed map[string][]v1.Descriptor // by repository; some of them were deleted
	issued []string                   // the IDs of tokens
	serial int
}

func pickFrom[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

// writeRandomHistory fills a data directory, and returns the commands and paths that show its
// contents.
func writeRandomHistory(t *testing.T, site *clitest.Site, seed int) (questions []string) {
	const steps, stepLength, quietDays = 200, 6 * time.Hour, 14
	var past atomic.Int64
	past.Store(int64(steps*stepLength + quietDays*24*time.Hour))
	now := func() time.Time { return time.Now().Add(-time.Duration(past.Load())) }
	settings := servertest.Load(t, site.File())
	clitest.WithImageStore(t, settings.Storage.Embedded, now, nil, func(s *images.Store) {
		records := s.DB().Records()
		imagestest.CollectedUntil(t, records, now())
		s.SetRules(&policy.Rules{Immutable: settings.Policy.Immutable})
		h := &randomHistory{
			Pusher: &clitest.Pusher{T: t, Store: s}, rand: rand.New(rand.NewPCG(uint64(seed), 66)),
			tokens: tokens.New(records, tokens.Options{Now: now}), pushed: make(map[string][]v1.Descriptor),
		}
		h.changeTokens()
		_, err := h.tokens.Revoke(t.Context(), h.issued[0])
		require.NoError(t, err)
		for step := range steps {
			past.Add(-int64(stepLength))
			h.step(pickFrom(h.rand, sameRepositories), step > steps/3)
			if step%20 == 0 {
				h.reportRunning(rand.New(rand.NewPCG(uint64(seed), uint64(step))))
				h.changeExceptions(rand.New(rand.NewPCG(uint64(step), uint64(seed))))
			}
		}
		h.issued = nil
		h.changeTokens() // At least one token remains.
		h.moveUpstreamTag("latest")
		h.moveUpstreamTag("latest") // Ensure that at least one image is waiting for the mirror's delay to end.
		leak := h.Image("prod/app", "leak", "anna", "a password", nil)
		h.pushed["prod/app"] = append(h.pushed["prod/app"], leak)
		_, err = gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: "prod/app", Digest: leak.Digest, By: images.ByPurge})
		require.NoError(t, err)
		_, err = s.Recheck(t.Context(), "hq/web")
		require.NoError(t, err)
		require.NoError(t, s.SetOwner(t.Context(), "hq/web", images.Owner{Source: "hq", URL: "http://127.0.0.1:1", Repository: "web", Since: now().UTC()}))
		for _, list := range []string{db.FollowChangesList("hq"), db.FollowDifferencesList("hq"), db.ImportedList} {
			require.NoError(t, records.Append(t.Context(), list, format.Add("hq/web", records.Now())))
		}
		require.NoError(t, records.Append(t.Context(), db.UntaggedList("hq/web"), format.Add(db.PackDigest(leak.Digest), records.Now())))
		require.NoError(t, records.Append(t.Context(), db.PrivateList, format.Add("formerly/private", records.Now())))
		team, err := teams.New(records).Create(t.Context(), "teams/shop")
		require.NoError(t, err)
		_, err = teamretention.New(s, nil, nil).Save(t.Context(), team, "", []teamretention.Rule{{Name: "all", Tags: []string{"*"}, Newest: 1}}, "anna")
		require.NoError(t, err)
		for _, list := range []teamlist.List{teamlist.Immutable, teamlist.Webhooks} {
			_, err = list.Add(t.Context(), records, team.Namespace, map[string]any{"name": "releases", "tags": []string{"v*"}}, "anna")
			require.NoError(t, err)
		}
		_, err = gc.PauseRetention(t.Context(), s)
		require.NoError(t, err)
		// The backup omits deleted images, so let garbage collection remove them. It would keep
		// those that are running.
		h.purgeDeletedRunningImages()
		for range quietDays {
			past.Add(-int64(24 * time.Hour))
			_, err := gc.New(s, gc.Options{}).Run(t.Context(), gc.RunOptions{})
			require.NoError(t, err)
		}
		questions = h.questions()
	})
	return questions
}

// step makes a random change. It ignores errors, because many of these changes are refused.
func (h *randomHistory) step(repository string, scanning bool) {
	ctx, tag, by := h.T.Context(), pickFrom(h.rand, sameTags), pickFrom(h.rand, []string{"anna", "robot:ci"})
	h.serial++
	if len(h.pushed[repository]) == 0 || h.rand.IntN(4) == 0 {
		h.pushed[repository] = append(h.pushed[repository], h.newImage(repository, by))
	}
	all := h.pushed[repository]
	image := pickFrom(h.rand, all[max(0, len(all)-6):])
	m, err := h.Store.Manifest(ctx, repository, image.Digest)
	if err != nil {
		_, _ = h.Store.Undelete(ctx, images.Undelete{Repository: repository, Digest: image.Digest, By: by})
		return
	}
	put := images.PutManifest{Content: m.Content, By: by, Tags: []string{tag}}
	switch n := h.rand.IntN(26); {
	case n < 6:
		_, _ = h.Store.PutManifest(ctx, repository, put)
	case n < 8: // Push a tag again.
		if current, err := h.Store.Tag(ctx, repository, tag); err == nil {
			m, err := h.Store.Manifest(ctx, repository, current.Digest)
			require.NoError(h.T, err)
			put.Content = m.Content
			_, _ = h.Store.PutManifest(ctx, repository, put)
		}
	case n < 9: // Copy a tag, as a follower does.
		put.Pushed = m.Pushed
		put.Imported = true
		put.IfNoneMatch = append(put.IfNoneMatch, image.Digest)
		_, _ = h.Store.PutManifest(ctx, repository, put)
	case n < 10:
		h.Put(repository, "", by, json.RawMessage(m.Content))
	case n < 11:
		index := registrytest.IndexOf(image)
		h.pushed[repository] = append(all, h.Put(repository, "multi", by, index))
	case n < 12:
		h.pushed[repository] = append(all, h.Image(repository, "", by, fmt.Sprint("signature ", h.serial), &image))
	case n < 14:
		_ = imagestest.DeleteTag(ctx, h.Store, repository, tag, by)
	case n < 15:
		_, _ = h.Store.Undelete(ctx, images.Undelete{Repository: repository, Tag: tag, By: by})
	case n < 16:
		_ = imagestest.DeleteManifest(ctx, h.Store, repository, image.Digest, by)
	case n < 17:
		_, _ = gc.New(h.Store, gc.Options{}).Purge(ctx, gc.Purge{Repository: repository, Digest: image.Digest, By: images.ByPurge})
	case n < 19:
		h.moveUpstreamTag(tag)
	case n < 20:
		require.NoError(h.T, h.Store.MarkPulled(ctx, repository, image.Digest))
	case n < 21:
		h.changeTokens()
	case n < 22:
		require.NoError(h.T, h.Store.Block(ctx, denylist.Entry{Image: "docker.io/library/alpine:" + tag, Reason: fmt.Sprint("reason ", h.serial), By: by}))
		followed := images.FollowedBlock{Repository: "followed/app", Source: "hq", SourceBlock: images.SourceBlock{Digest: digest.FromString(tag), Entry: strings.Repeat("0", 32)}}
		require.NoError(h.T, h.Store.ChangeFollowedBlocks(ctx, []images.FollowedBlock{followed}, nil))
		everywhere := denylist.Entry{Image: denylist.ImageName(digest.FromString(tag)), Parts: []digest.Digest{digest.FromString(by)}, Reason: tag, By: by}
		require.NoError(h.T, h.Store.Block(ctx, everywhere))
	case !scanning:
	case n < 23:
		_ = scans.New(h.Store).Fail(ctx, repository, image.Digest, "out of memory")
	default:
		finding := scan.Finding{ID: fmt.Sprint("CVE-2026-", 1000+h.serial/30), Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"}
		report := &scan.Report{Scanner: "test 1", Packages: []scan.Package{{Name: "lodash", Version: "1"}}, Findings: []scan.Finding{finding}[:h.rand.IntN(2)]}
		report.System = scan.System{Name: "debian 9", Support: scan.Ended}
		if len(report.Findings) == 0 {
			report.VEX = "f00d"
			report.Suppressed = 1
		}
		_, _ = scans.New(h.Store).Put(ctx, repository, image.Digest, report)
	}
}

// newImage pushes an image without a tag. Some images share their layers.
func (h *randomHistory) newImage(repository, by string) v1.Descriptor {
	config := h.Blob(repository, fmt.Sprintf(`{"os":"linux","architecture":"amd64","author":"%d"}`, h.serial))
	config.MediaType = v1.MediaTypeImageConfig
	layer := h.Blob(repository, fmt.Sprint("layer ", h.serial%50))
	return h.Put(repository, "", by, json.RawMessage(imagestest.Image(h.T, config, nil, layer)))
}

// reportRunning reports a random list of running images. The lengths vary so much that some lists
// are suspiciously short, and need an operator's confirmation.
func (h *randomHistory) reportRunning(r *rand.Rand) {
	report := running.Report{Environment: pickFrom(r, []string{"production", "staging"}), Reporter: "robot:k8s"}
	for range 1 + r.IntN(4) {
		report.Images = append(report.Images, running.Image{Repository: pickFrom(r, sameRepositories), Reference: pickFrom(r, sameTags)})
	}
	require.NoError(h.T, running.Replace(h.T.Context(), h.Store, report))
}

// purgeDeletedRunningImages purges the images that stay restorable only because of a report.
func (h *randomHistory) purgeDeletedRunningImages() {
	ctx := h.T.Context()
	for _, repository := range sameRepositories {
		isProtected, err := h.Store.Gate(permit.Actor{Way: permit.Retention}).Spared(ctx, repository)
		require.NoError(h.T, err)
		for _, image := range h.pushed[repository] {
			until, err := h.Store.RestorableUntil(ctx, repository, image.Digest)
			require.NoError(h.T, err)
			if !until.IsZero() && isProtected(image.Digest) {
				_, err = gc.New(h.Store, gc.Options{}).Purge(ctx, gc.Purge{Repository: repository, Digest: image.Digest, By: images.ByPurge})
				require.NoError(h.T, err)
			}
		}
	}
}

// changeExceptions approves an exception for a vulnerability and one for an image, and withdraws
// one of the two. Only the exceptions that last three months outlive the history.
func (h *randomHistory) changeExceptions(r *rand.Rand) {
	repository := pickFrom(r, sameRepositories)
	targets := []string{fmt.Sprint("CVE-2026-", 1000+h.serial/30)}
	if pushed := h.pushed[repository]; len(pushed) > 0 {
		targets = append(targets, string(pickFrom(r, pushed).Digest))
	}
	var approved []exceptions.Exception
	for _, target := range targets {
		e := exceptions.Exception{Rule: "production", Repository: repository, Target: target, Reason: fmt.Sprint("reason ", h.serial), By: "anna"}
		e, err := exceptions.Approve(h.T.Context(), h.Store, e, pickFrom(r, []time.Duration{time.Hour, exceptions.MaxLifetime, exceptions.MaxLifetime}))
		require.NoError(h.T, err)
		approved = append(approved, e)
	}
	e := pickFrom(r, approved)
	require.NoError(h.T, exceptions.Withdraw(h.T.Context(), h.Store, e.ID, e.Until))
}

// moveUpstreamTag records that the mirror has seen a delayed upstream tag point to a new digest.
func (h *randomHistory) moveUpstreamTag(tag string) {
	h.serial++
	delayed := delay.NewStore(h.Store.DB().Records())
	old, err := delayed.Read(h.T.Context(), "docker.io/library/debian", tag)
	require.NoError(h.T, err)
	next := old.Next(delay.Observation{
		Time: h.Store.DB().Options().Now(), Digest: digest.FromString(fmt.Sprint(h.serial)),
		IsBlocked: func(digest.Digest) bool { return false }, Check: func(digest.Digest) delay.Availability { return delay.Present },
	}, delay.Rules{Delay: 72 * time.Hour})
	if n := len(next.Waiting); n > 0 && h.serial%2 == 0 {
		next.Waiting[n-1].Stable = true
	}
	require.NoError(h.T, delayed.Write(h.T.Context(), old, next))
}

func (h *randomHistory) changeTokens() {
	if len(h.issued) > 0 && h.rand.IntN(3) == 0 {
		_, _ = h.tokens.Revoke(h.T.Context(), pickFrom(h.rand, h.issued))
		return
	}
	token, secret, err := h.tokens.Create(h.T.Context(), tokens.Token{For: policy.User{Name: "robot:ci"}, By: "anna"})
	require.NoError(h.T, err)
	h.issued = append(h.issued, token.ID)
	_, err = h.tokens.Login(h.T.Context(), "", secret)
	require.NoError(h.T, err)
	accountUses := lastuse.New(h.Store.Records(), db.AccountUsesList)
	require.NoError(h.T, accountUses.Advance(h.T.Context(), map[string]uint64{"account": uint64(len(h.issued))}))
}

// questions returns the JSON API paths and the command lines whose output is compared before and
// after the restore.
func (h *randomHistory) questions() []string {
	questions := map[string]bool{
		"/ui/": true, "/ui/space": true, "/ui/refusals": true, "/ui/scans": true, "/ui/running": true, "/ui/search?q=CVE-2026-1005": true,
		"garbage-collect --dry-run": true, "du --json": true, "token list --json": true, "mirror blocked --json": true,
		"mirror waiting --json": true, "/ui/waiting": true, "/ui/exceptions": true,
	}
	for _, repository := range sameRepositories {
		questions["/ui/repository/"+repository] = true
		questions["ls --json "+repository] = true
		for _, tag := range imagestest.TagsOf(h.T, h.Store, repository) {
			if tag == "latest" {
				questions["history --json "+repository+":latest"] = true
			}
			questions["/ui/image/"+repository+":"+tag] = true
			questions["check-access --json anonymous "+repository+":"+tag] = true
		}
		for _, image := range h.pushed[repository] {
			name := repository + "@" + string(image.Digest)
			questions["/ui/image/"+name] = true
			questions["/ui/findings/"+name] = true
			questions["purged "+name] = true
		}
	}
	return slices.Sorted(maps.Keys(questions))
}

// mayDiffer matches the parts of answers that a restore may change.
var mayDiffer = regexp.MustCompile(strings.Join([]string{
	`"read": "[^"]*"|127\.0\.0\.1:\d+`,                                // the time of the request, and the server's address
	`"free_by": "[^"]*"|(?m:^(kept until|\d+ recently changed) .*\n)`, // the schedule of garbage collection
	`will be free by \S+`,                                             // the same as "free_by"
	`"pulls": \[[^]]*\]`,                                              // the counts of pulls, and today's date
	`"bytes": \d+,\s+"images": \d+`,                                   // the images that use a layer, including deleted images
	`"not_before": "[^"]*"|expires after \S+`,                         // timers that the dry run itself starts
	`"disk": \{[^}]*\}`,                                               // the machine's disk
	`,\s+"audit_trail": \d+`,                                          // the machine's own files
	`"with_packages": \d+`,                                            // lists of packages
}, "|"))

// answersOf sends each question, which is a JSON API path or a command line, to the running
// registry, and returns the output for each question.
func answersOf(s *clitest.Site, questions []string) map[string]string {
	opened := servertest.Images(s.T, s.Storage)
	answers := make(map[string]string)
	for _, question := range questions {
		var answer string
		if name, ok := strings.CutPrefix(question, "purged "); ok {
			repository, d, _ := strings.Cut(name, "@")
			answer = fmt.Sprint(opened.CheckNotPurged(s.T.Context(), repository, digest.Digest(d)))
		} else if strings.HasPrefix(question, "/") {
			for range 100 { // On a busy machine, a page omits the sizes that are not computed yet.
				resp := registrytest.New(s.T, s.Base).As("anna", "s3cr3t").Do(http.MethodGet, question, nil, "Accept", "application/json")
				require.Contains(s.T, []int{http.StatusOK, http.StatusNotFound}, resp.StatusCode, "%s: %s", question, resp.Content)
				answer = resp.Text()
				if !strings.Contains(answer, `"incomplete": true`) {
					break
				}
			}
		} else {
			r := clitest.RunIn(s.T, s.Dir, strings.Fields(question)...)
			require.True(s.T, r.Out != "" || strings.HasPrefix(question, "history"), "%s: %s", question, r.ErrOut)
			answer = fmt.Sprintln(r.Status, r.Out)
		}
		answers[question] = mayDiffer.ReplaceAllString(answer, "")
	}
	return answers
}

// requireKnownKinds fails if a running registry has stored a record or list that package kinds does
// not classify.
func requireKnownKinds(t *testing.T, site *clitest.Site) {
	groups := site.Storage.Store().Groups()
	var all []kv.RecordInfo
	require.NoError(t, groups.Store.Scan(t.Context(), groups.IDs[0], kv.Range{Last: store.MaxID}, kv.RequireAllNodes, func(info kv.RecordInfo) error {
		if k := info.Kind(); k == format.RecordUnlisted || k == format.RecordList || k == format.RecordBallot {
			all = append(all, info)
		}
		return nil
	}))
	require.Greater(t, len(all), 100)
	for _, info := range all {
		name, err := store.Identify(t.Context(), groups.Store, groups.IDs[0], info)
		require.NoError(t, err)
		require.NotNil(t, kinds.Of(name.Key), "add %q to internal/images/kinds/table.go", name.Key)
	}
}
