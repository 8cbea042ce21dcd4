package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// TestFeaturesTogether runs random histories on a registry with access rules, pull rules and their
// exceptions, scans, retention, quotas, and a bucket with eviction, together with its follower and
// a cache. After each step, it checks the properties in together_checks_test.go.
func TestFeaturesTogether(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seedtest.Run(t, "seed ", 1, 1, func(t *testing.T, seed uint64) {
		w := newWorld(t, seed)
		w.publish(w.push("v0", true), true)
		w.publish(w.push("stable", false), false)
		w.check()
		var deck []worldStep
		for _, step := range worldSteps {
			deck = append(deck, slices.Repeat([]worldStep{step}, step.count)...)
		}
		w.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		for _, step := range deck {
			t.Log(step.name)
			step.run(w)
			w.check()
		}
		w.hq.Run(0, "fsck --download")
		w.follower.Run(0, "fsck")
	})
}

func TestFeaturesTogetherFindsPlantedBugs(t *testing.T) {
	if !seedtest.Planted() {
		t.Skip("compiling the bugs takes a minute; add -planted")
	}
	const dir = "../../internal/"
	bugs := map[string]plantedtest.Edit{
		"without a reported problem":         {File: dir + "supplychain/pullrules/problems.go", Old: "len(names) == 0", New: "OLD || BUG"},
		"although it is in sync":             {File: dir + "replication/follow/revoked.go", Old: "if !c.isDue(s) {", New: "if !c.isDue(s) || BUG {"},
		"the cache serves a refused image":   {File: dir + "replication/mirror/refusals.go", Old: `failed.Refusal == ""`, New: "OLD || BUG"},
		"a manager's token has gained admin": {File: dir + "server/access/tokens/login.go", Old: "t.Creator == Manager", New: "OLD && !BUG"},
	}
	sources := plantedtest.Sources{}
	for symptom, edit := range bugs {
		sources.Plant(t, symptom, edit)
	}
	program := sources.Build(t)
	for symptom := range bugs {
		require.Contains(t, program.Run(t, symptom, "-test.run=^TestFeaturesTogether$", "-seeds=3"), symptom)
	}
}

// modelImage is an image in prod/app, which has one tag.
type modelImage struct {
	v1.Descriptor
	platform   digest.Digest // the manifest that is scanned: the image's manifest, or the only entry of its index
	tag        string
	layer      []byte
	signature  string // the digest or tag of its signature; "" if it is unsigned
	revoked    string // its last signature, while it is unsigned
	signer     int
	scanned    bool
	vulnerable bool
	deleted    bool // the image is deleted, but can still be undeleted
	runs       bool // an environment lists its tag
}

func (m *modelImage) isImmutable() bool { return strings.HasPrefix(m.tag, "v") }
func (m *modelImage) isNightly() bool   { return strings.HasPrefix(m.tag, "nightly") }

// worldStep is something that users or operators do.
type worldStep struct {
	name  string
	count int // how often the step occurs in a random history
	run   func(w *world)
}

var worldSteps = []worldStep{
	{"push a release", 2, func(w *world) { w.publish(w.push(fmt.Sprint("v", w.serial), w.chance(2)), w.chance(3)) }},
	{"push a nightly build", 4, func(w *world) { w.publish(w.push(fmt.Sprint("nightly-", w.serial), false), w.chance(4)) }},
	{"move a tag", 2, func(w *world) { w.publish(w.push("stable", w.chance(2)), false) }},
	{"push without signing or scanning", 2, func(w *world) { w.push(fmt.Sprint("raw-", w.serial), false) }},
	{"sign", 3, func(w *world) { w.with(func(m *modelImage) bool { return m.signature == "" }, w.sign) }},
	{"revoke a signature", 4, func(w *world) { w.with(func(m *modelImage) bool { return m.signature != "" }, w.revoke) }},
	{"scan", 1, func(w *world) { w.scanAll(w.hq) }},
	{"scan the follower", 1, func(w *world) { w.scanAll(w.follower) }},
	{"publish an advisory", 2, func(w *world) {
		w.with(func(m *modelImage) bool { return m.scanned && !m.vulnerable }, w.findVulnerability)
	}},
	{"delete", 3, func(w *world) { w.with(func(m *modelImage) bool { return !m.isImmutable() }, w.delete) }},
	{"undelete", 3, (*world).undelete},
	{"deploy", 2, func(w *world) { w.with((*modelImage).isNightly, w.deploy) }},
	{"apply retention", 2, func(w *world) { w.hq.Run(0, "garbage-collect") }},
	{"collect all garbage", 1, (*world).collectNow},
	{"push under a quota", 3, (*world).pushUnderQuota},
	{"reload", 4, (*world).changePolicy},
	{"approve an exception for an image", 2, func(w *world) { w.with(func(m *modelImage) bool { return !w.accepts(m) }, w.approveImage) }},
	{"approve an exception for the vulnerability", 1, func(w *world) { w.approve(clitest.WorldVulnerability) }},
	{"withdraw an exception", 2, (*world).withdraw},
	{"restore from the bucket", 1, (*world).restore},
	{"promote the follower, or fail back", 2, (*world).switchFollower},
	{"import into a new registry", 1, (*world).importCopy},
}

func (w *world) chance(oneIn int) bool { return w.random.IntN(oneIn) == 0 }

// with calls f with a random live image that meets a condition, if there is one.
func (w *world) with(condition func(*modelImage) bool, f func(*modelImage)) {
	if list := slices.DeleteFunc(w.live(), func(m *modelImage) bool { return !condition(m) }); len(list) > 0 {
		w.touched = list[w.random.IntN(len(list))]
		w.t.Log("  ", w.touched.tag)
		f(w.touched)
	}
}

// live returns the images that are not deleted, in the order of their pushes.
func (w *world) live() []*modelImage {
	return slices.DeleteFunc(slices.Clone(w.images), func(m *modelImage) bool { return m.deleted })
}

// push pushes a new image, sometimes with an index. Only a large layer can be evicted.
func (w *world) push(tag string, large bool) *modelImage {
	w.serial++
	m := &modelImage{tag: tag, layer: imagestest.Random(100, w.serial)}
	if large {
		m.layer = imagestest.Random(evict.MaxResident+1, w.serial)
	}
	config := w.hq.PutBlob(v1.MediaTypeImageConfig, fmt.Appendf(nil, `{"os":"linux","architecture":"amd64","author":%q}`, tag))
	content := imagestest.Image(w.t, config, nil, w.hq.PutBlob(v1.MediaTypeImageLayer, m.layer))
	m.platform = digest.FromBytes(content)
	if w.chance(3) {
		content = imagestest.Index(w.t, w.hq.PutManifest("", content))
	}
	m.Descriptor = w.hq.PutManifest(tag, content)
	w.images = append(slices.DeleteFunc(w.images, func(old *modelImage) bool { return old.tag == tag }), m)
	w.touched = m
	return m
}

// publish signs and scans a new image.
func (w *world) publish(m *modelImage, vulnerable bool) {
	w.sign(m)
	m.vulnerable = vulnerable
	w.scan(w.hq, m)
	if w.follower.HasScanner {
		w.awaitFollower()
		w.scan(w.follower, m)
	}
}

// sign signs with a random key, in one of cosign's two formats.
func (w *world) sign(m *modelImage) {
	m.revoked = ""
	m.signer = w.random.IntN(len(w.signers))
	signer, config := w.signers[m.signer], w.hq.PutBlob(v1.MediaTypeEmptyJSON, []byte("{}"))
	if w.chance(3) {
		payload, annotations := signer.Legacy(m.Descriptor)
		layer := w.hq.PutBlob(string(signaturetest.Legacy), payload)
		layer.Annotations = annotations
		m.signature = images.DigestTag(m.Digest) + ".sig"
		w.hq.PutManifest(m.signature, imagestest.Image(w.t, config, nil, layer))
		return
	}
	attach := func(manifest *v1.Manifest) {
		manifest.Subject, manifest.ArtifactType = &m.Descriptor, string(signaturetest.Bundle)
	}
	layer := w.hq.PutBlob(string(signaturetest.Bundle), signer.Bundle(m.Descriptor))
	m.signature = string(w.hq.PutManifest("", imagestest.Image(w.t, config, attach, layer)).Digest)
}

func (w *world) revoke(m *modelImage) {
	w.hq.Must(http.StatusAccepted, "root", "DELETE", clitest.ProdApp+"manifests/"+m.signature, "", nil)
	m.revoked = m.signature
	m.signature = ""
}

// scan stores an image's true findings at a site, if the site has the image.
func (w *world) scan(s *clitest.WorldSite, m *modelImage) {
	findings := ""
	if m.vulnerable {
		findings = `{"id": "` + clitest.WorldVulnerability + `", "severity": "critical", "package": "lodash", "version": "4.17.4", "fix": "4.17.12"}`
	}
	report := `{"report": {"scanner": "test", "packages": [{"name": "lodash", "version": "4.17.4"}], "findings": [` + findings + `]}}`
	status, body := s.Do("scanner", "POST", "/ui/scans/prod/app@"+string(m.platform), "application/json", []byte(report))
	require.True(w.t, status < 300 || status == http.StatusNotFound && s != w.hq, "%d: %s", status, body)
	m.scanned = m.scanned || s == w.hq
}

func (w *world) scanAll(s *clitest.WorldSite) {
	for _, m := range w.live() {
		w.scan(s, m)
	}
	s.HasScanner = true
}

// findVulnerability lets every site that has a scanner find a new vulnerability.
func (w *world) findVulnerability(m *modelImage) {
	m.vulnerable = true
	w.scan(w.hq, m)
	if w.follower.HasScanner {
		w.scan(w.follower, m)
	}
}

func (w *world) delete(m *modelImage) {
	w.hq.Run(0, "rm prod/app:"+m.tag)
	m.deleted = true
}

func (w *world) undelete() {
	if i := slices.IndexFunc(w.images, func(m *modelImage) bool { return m.deleted }); i >= 0 {
		m := w.images[i]
		w.t.Log("  ", m.tag)
		// Retry, because a restored registry refuses the command until it has compared its evicted
		// blobs with the bucket.
		clitest.Await(w.t, "the undeletion", func() bool {
			return clitest.RunIn(w.t, w.hq.Dir, "undelete", "prod/app:"+m.tag).Status == 0
		})
		m.deleted = false
		w.touched = m
	}
}

// deploy reports an image as running in an environment of its own.
func (w *world) deploy(m *modelImage) {
	report := fmt.Sprintf(`{"environment": %q, "images": "%s/prod/app:%[1]s"}`, m.tag, w.hq.Address)
	receipt := registrytest.Decode[running.Receipt](w.t, w.hq.Must(http.StatusOK, "node", "POST", "/ui/running/report", "application/json", []byte(report)))
	require.Empty(w.t, receipt.Missing)
	m.runs = true
}

// noteExpired marks the images that retention rules have deleted as deleted in the model. Retention
// may delete any nightly build that is neither among the newest nor running.
func (w *world) noteExpired() {
	nightly := slices.DeleteFunc(w.live(), func(m *modelImage) bool { return !m.isNightly() })
	for _, m := range nightly[:max(0, len(nightly)-clitest.KeptNightlies)] {
		m.deleted = w.hq.Pull("ci", m.tag) == http.StatusNotFound
		require.False(w.t, m.deleted && m.runs, "retention has deleted the running image %s", m.tag)
	}
}

func (w *world) collectNow() {
	w.hq.Run(0, "garbage-collect --now --include-expired")
	w.noteExpired()
	w.images = slices.DeleteFunc(w.images, func(m *modelImage) bool { return m.deleted && !m.runs })
}

func (w *world) pushUnderQuota() {
	want := http.StatusForbidden
	if w.quotaTags < clitest.TagQuota {
		want = http.StatusCreated
		w.quotaTags++
	}
	w.serial++
	tag := fmt.Sprint("t", w.serial)
	w.hq.Must(want, "ci", "PUT", "/v2/dev/app/manifests/"+tag, clitest.OciIndex, registrytest.EmptyIndex(tag).Content)
}

// changePolicy reloads both sites with new rules.
func (w *world) changePolicy() {
	w.policy = worldPolicy{reportOnly: w.chance(5), distrustsSecondKey: w.chance(3), admitsGuest: w.chance(2), robotIsAdmin: w.chance(2)}
	w.policy.hasNoApprovers = w.chance(4)
	if w.chance(3) {
		w.with(func(m *modelImage) bool { return !w.accepts(m) }, func(m *modelImage) { w.policy.excepted = m.Digest })
	}
	w.t.Logf("   %+v", w.policy)
	for _, s := range []*clitest.WorldSite{w.hq, w.follower} {
		w.configure(s)
		clitest.ReloadServer(w.t, s.Server)
	}
}

func (w *world) approveImage(m *modelImage) { w.approve(string(m.Digest)) }

// approve adds an exception at the main site, if its rule has approvers.
func (w *world) approve(target string) {
	if !w.policy.hasNoApprovers {
		w.approved = append(w.approved, exceptions.Exception{ID: approveOn(w.hq, target), Target: target})
	}
}

// withdraw ends the oldest exception.
func (w *world) withdraw() {
	if len(w.approved) > 0 {
		withdrawOn(w.hq, w.approved[0].ID)
		w.approved = w.approved[1:]
	}
}

// restore replaces the disk of the main site. The large layers stay in the bucket.
func (w *world) restore() {
	w.hq.Run(0, "bucket sync")
	w.hq.ShutDown()
	require.NoError(w.t, os.RemoveAll(filepath.Join(w.hq.Dir, "data")))
	w.hq.Run(0, "restore s3://images/production --claim --tokens")
	var report fsck.Report
	w.hq.JSON(0, "fsck", &report)
	require.Positive(w.t, report.Evicted.Blobs)
	require.NoError(w.t, w.hq.Start())
	w.images = w.live() // A backup holds no deleted images.
}

func (w *world) switchFollower() {
	w.promoted = !w.promoted
	if w.promoted {
		w.follower.Run(0, "follow promote hq")
		return
	}
	w.follower.Run(0, "follow failback hq")
	if w.follower.HasScanner {
		w.awaitFollower()
		w.scanAll(w.follower)
	}
}

// importCopy fills a new registry from the running main site, and checks it once.
func (w *world) importCopy() {
	s, password := w.newSite("copy", ""), filepath.Join(w.t.TempDir(), "password")
	filetest.Write(w.t, password, clitest.WorldPassword)
	s.Run(0, "import "+w.hq.Base+" prod --username ci --password-file "+password)
	require.NoError(w.t, s.Start())
	defer s.ShutDown()
	w.checkRefusals(s)
	w.checkContent(s)
	w.checkAgreement(s, w.images[0])
}
