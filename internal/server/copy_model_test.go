package server_test

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const copyTrials = 600

const copyRules = `
auth:
  htpasswd: {realm: test, path: %s}
  oidc: [{name: sso, issuer: '%s', audience: registry, ca: %s, signin: true, groups: groups}]
signatures: [{name: release, file: %s}]
policy:
  teams: {prefix: teams}
  groups: {staff: [alice, signer, scanner, "robot:ci", "robot:managed", "group:sso:staff"]}
  robots: [{name: managed, robots: [managed], managers: [alice]}]
  access:
    - {name: root, repositories: ["**"], push: [root], admin: [root]}
    - {name: open, repositories: ["open/**"], push: [anonymous]}
    - {name: staff, repositories: ["dev/**", "signed/**", "scanned/**", "frozen/**", "small/**"], push: ["group:staff"], pull: [bob], scan: [scanner]}
  pull:
    - {name: signed, repositories: ["signed/**"], signers: [release], mode: enforce, exempt: [signer, "robot:ci", "group:sso:auditors"]}
    - {name: scanned, repositories: ["scanned/**"], severity: critical, grace: 0s, mode: enforce}
  immutable: [{name: frozen, repositories: ["frozen/**"], tags: ["*"]}]
  quotas: [{name: small, repositories: ["small/*"], bytes: 8KiB}]
`

// copyAreas are the first parts of the repositories' names. Each has other rules.
var copyAreas = []string{"open", "dev", "dev", "signed", "signed", "signed", "scanned", "scanned", "frozen", "small", "secret", "teams/shop"}

// copyLogin is one caller, as the pages and as the registry API know it.
type copyLogin struct {
	name       string
	pages, api registrytest.Client
}

// attachedManifest is a manifest that belongs to an image, under an attached tag or as a referrer.
type attachedManifest struct {
	registrytest.Manifest
	tag string
}

type copyModel struct {
	t      *testing.T
	r      *rand.Rand
	root   registrytest.Client
	store  *images.Store
	signer *signaturetest.Signer
	logins []copyLogin
	seen   map[string]int // how often each outcome has occurred
}

// TestCopyModel lets a random caller copy a random image between repositories with random rules.
// The same caller then pulls, mounts, and pushes the image to a twin of the destination. Both ways
// must succeed or fail together, and must leave the same tags, manifests, and authors. Half of
// the copies have the condition IfAccepted, and may set their tag only if the twin's is served.
func TestCopyModel(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	racetest.SkipSequential(t)
	for seed := range seedtest.Range(t, 134, 1) {
		playCopies(t, seed, longtest.Repetitions(copyTrials/4, copyTrials))
	}
}

func playCopies(t *testing.T, seed uint64, trials int) {
	m := newCopyModel(t, seed)
	for i := range trials {
		m.trial(i)
	}
	t.Log(m.seen)
	if !seedtest.IsDefault() || trials < copyTrials {
		return
	}
	for _, outcome := range []string{
		"copied", "not pulled", "not pushed", "kept", "extended", "refused afterwards", "only for pushers", "over quota", "accepted", "not accepted", "awaited",
	} {
		require.NotZero(t, m.seen[outcome], outcome)
	}
	for _, login := range m.logins {
		require.NotZero(t, m.seen[login.name], "%s has never copied", login.name)
	}
}

func newCopyModel(t *testing.T, seed uint64) *copyModel {
	issuer := oidctest.Start(t, "")
	m := &copyModel{t: t, r: rand.New(rand.NewPCG(seed, 1)), signer: signaturetest.NewSigner(t), seen: make(map[string]int)}
	users := []string{"root", "alice", "bob", "signer", "scanner", "lea"}
	address := porttest.Address(t)
	rules := fmt.Sprintf(copyRules, passwords(t, users...), issuer.URL, filetest.Temp(t, "ca.pem", issuer.PEM), m.signer.KeyFile)
	file := configFile{http: "addr: " + address + "\nhost: http://" + address, more: rules}.write(t)
	r := run(t, loadFile(t, file))
	m.root = clientAs(t, r.url, "root")
	m.store = servertest.Images(t, r.Storage())
	m.scan("dev/first", m.root.Push("dev/first", registrytest.Image("later images need a scan")), false)
	r.changeTeam(http.StatusOK, "root", "create", `{"team": "shop", "lead": "lea"}`)
	r.changeTeam(http.StatusOK, "lea", "add", `{"team": "shop", "member": "robot:ci@shop", "role": "developer"}`)

	add := func(name string, c registrytest.Client) { m.logins = append(m.logins, copyLogin{name, c, c}) }
	nobody := clientAs(t, r.url, "")
	add("anonymous", nobody)
	for _, user := range users {
		add("the password of "+user, clientAs(t, r.url, user))
	}
	for _, token := range [][2]string{
		{"root", `{"robot": "ci", "actions": ["push", "delete"]}`},
		{"alice", `{"robot": "managed", "actions": ["push", "delete"], "days": 1}`},
		{"lea", `{"for": "robot:ci@shop", "days": 1}`},
		{"alice", `{"name": "all"}`},
		{"root", `{"name": "some", "repositories": ["dev/**", "open/**", "signed/**"], "actions": "push"}`},
		{"signer", `{"name": "others", "repositories": ["dev/**", "frozen/**"]}`},
	} {
		add("the token "+token[1], nobody.As("token", r.changeToken(http.StatusCreated, token[0], "create", token[1]).Secret))
	}
	// A later exemption does not apply to the token that a manager has created.
	servertest.Edit(t, file, "exempt: [", `exempt: ["robot:managed", `)
	require.NoError(t, r.Reload())

	session := r.newBrowser(http.Client{})
	session.signIn("alice", secrettest.Password("alice"))
	m.logins = append(m.logins, copyLogin{"the session of alice", session.Client, clientAs(t, r.url, "alice")})

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: issuer.CAs}}
	t.Cleanup(transport.CloseIdleConnections)
	for _, groups := range [][]string{{"staff"}, {"staff", "auditors"}} {
		person := oidctest.Claims{"sub": strings.Join(groups, "-"), "groups": groups}
		idToken := issuer.Token(person.With(oidctest.Claims{"iss": issuer.URL, "aud": "registry", "exp": time.Now().Add(time.Hour).Unix()}))
		add(fmt.Sprint("the ID token of ", groups), nobody.As("job", idToken))
		issuer.Person = func() oidctest.Claims { return person }
		session := r.newBrowser(http.Client{Transport: transport})
		session.open("/login/with/sso?pages")
		m.logins = append(m.logins, copyLogin{fmt.Sprint("the sign-in of ", groups), session.Client, nobody.As("job", idToken)})
	}
	return m
}

// legacySignatures returns a manifest as cosign stores it under an attached tag.
func legacySignatures(signers ...string) registrytest.Manifest {
	var layers []registrytest.Blob
	for _, signer := range signers {
		layers = append(layers, registrytest.NewBlob(string(signaturetest.Legacy), `{"by": "`+signer+`"}`))
	}
	return registrytest.NewManifest(registrytest.Config("{}"), layers...)
}

// newImage returns an image, an index, or a chart, with some of the possible attachments.
func (m *copyModel) newImage(id string) (image registrytest.Manifest, attached []attachedManifest) {
	amd64, arm64 := registrytest.Image(id), registrytest.ImageFor("arm64", registrytest.Layer(id+" arm64"))
	chart := registrytest.NewManifest(registrytest.NewBlob("application/vnd.cncf.helm.config.v1+json", "{}"))
	image = one(m.r, amd64, chart, registrytest.Index(amd64, arm64), registrytest.Build(id, amd64, arm64))
	part := one(m.r, append([]registrytest.Manifest{image}, image.Children...)...)
	const bundle, spdx = string(signaturetest.Bundle), "application/spdx+json"
	sbom := registrytest.Referrer(part, spdx, registrytest.NewBlob(spdx, one(m.r, "{}", "{}", strings.Repeat(" ", 10_000))))
	sign := func(subject registrytest.Manifest) attachedManifest {
		return attachedManifest{Manifest: registrytest.Referrer(subject, bundle, registrytest.NewBlob(bundle, m.signer.Bundle(subject.Descriptor)))}
	}
	sometimes := func(percent int, list ...attachedManifest) {
		if m.r.IntN(100) < percent {
			attached = append(attached, list...)
		}
	}
	sometimes(50, sign(image))
	sometimes(40, attachedManifest{Manifest: sbom}, sign(sbom))
	sometimes(50, attachedManifest{legacySignatures("ann", "ben"), images.DigestTag(part.Digest) + ".sig"})
	sometimes(15, attachedManifest{registrytest.Image("a program that poses as an attachment"), images.DigestTag(image.Digest) + ".att"})
	return image, attached
}

// push stores a manifest with its children and blobs, under a tag unless that is "".
func (m *copyModel) push(repository string, manifest registrytest.Manifest, tag string) error {
	return m.root.TryPush(repository, manifest, strings.Fields(tag)...)
}

// scan stores a result for each platform of an image.
func (m *copyModel) scan(repository string, image registrytest.Manifest, isVulnerable bool) {
	for _, platform := range append([]registrytest.Manifest{image}, image.Children...) {
		report := &scan.Report{Scanner: "test 1"}
		if isVulnerable {
			report.Findings = []scan.Finding{{ID: "CVE-2026-1000", Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"}}
		}
		_, err := scans.New(m.store).Put(m.t.Context(), repository, platform.Digest, report)
		if !errors.Is(err, scans.ErrNotScannable) {
			require.NoError(m.t, err)
		}
	}
}

// status returns the response to a pull of the tag "1" by a client without exemptions.
func (m *copyModel) status(repository string) int {
	return m.root.Status("GET", "/v2/"+repository+"/manifests/1")
}

func (m *copyModel) trial(i int) {
	t, login := m.t, m.logins[i%len(m.logins)]
	source := fmt.Sprintf("%s/source%d", one(m.r, copyAreas...), i)
	area := one(m.r, copyAreas...)
	// Each caller begins with two areas, in one of which even the weakest login can copy.
	if round := i / len(m.logins); round < 2 {
		area = []string{"open", "teams/shop"}[round]
		source = fmt.Sprintf("%s/source%d", area, i)
	}
	source = strings.Replace(source, "small/", "dev/", 1) // The source must fit.
	destination, twin := fmt.Sprintf("%s/copy%d", area, i), fmt.Sprintf("%s/twin%d", area, i)
	image, attached := m.newImage(source)
	m.root.Push(source, image, "1", "other")
	for _, a := range attached {
		require.NoError(t, m.push(source, a.Manifest, a.tag))
	}
	if strings.HasPrefix(source, "scanned/") && m.r.IntN(3) > 0 {
		m.scan(source, image, false)
	}

	// The destination may have the tag already, and signatures of its own.
	var kept []string
	older := one(m.r, nil, nil, &image, new(registrytest.Image("older")))
	present := one(m.r, nil, []string{"ann"}, []string{"cat"})
	wanted := slices.Clone(attached)
	for _, repository := range []string{destination, twin} {
		if older != nil {
			m.root.Push(repository, *older, "1")
		}
		for _, a := range attached {
			if present != nil && strings.HasSuffix(a.tag, ".sig") {
				m.root.Push(repository, legacySignatures(present...), a.tag)
				if present[0] == "cat" {
					kept = []string{a.tag}
				}
			}
		}
	}
	wanted = slices.DeleteFunc(wanted, func(a attachedManifest) bool { return slices.Contains(kept, a.tag) })

	reference, name := "1", source+":1"
	if m.r.IntN(2) == 0 {
		reference, name = string(image.Digest), source+":1@"+string(image.Digest)
	}
	before := m.contents(destination)
	request := ops.CopyRequest{Source: name, Destination: destination, DryRun: true, IfAccepted: m.r.IntN(2) == 0}
	preview := postCopy(t, login.pages, request)
	require.Equal(t, before, m.contents(destination), "a dry run has written")
	request.DryRun = false
	response := postCopy(t, login.pages, request)
	after := m.contents(destination)
	beforeLast := before // the destination before the last request

	isPulled := pullsAll(login.api, source, reference, image, attached)
	// Whoever may push can read a chart by digest, for "helm push". A copy must not use that.
	isChart := len(image.Blobs) == 1
	if isPulled && isChart && login.api.Status("GET", "/v2/"+source+"/manifests/1") != http.StatusOK {
		m.seen["only for pushers"]++
		isPulled = false
	}
	isPushed := isPulled && pushesAll(login.api, twin, source, image, wanted)
	what := fmt.Sprintf("trial %d: %s copies %s to %s: %d %s", i, login.name, name, destination, response.StatusCode, response.Content)
	if !isPushed && response.StatusCode == http.StatusAccepted {
		// While the destination's own image waits, a request checks only the permissions.
		require.True(t, older == &image && login.api.Status("POST", "/v2/"+twin+"/blobs/uploads/") == http.StatusAccepted, "the copy exceeds the caller's own rights; %s", what)
		require.Equal(t, before, after, "the copy exceeds the caller's own rights; %s", what)
		return
	}
	if strings.Contains(response.Text(), "quota exceeded") {
		m.seen["over quota"]++
		require.Equal(t, before, after, "a copy that cannot fit has used quota; %s", what)
		require.NotEmpty(t, registrytest.Decode[ops.Copied](t, preview.Content).OverQuota, what)
	}
	if !isPushed {
		require.GreaterOrEqual(t, response.StatusCode, http.StatusBadRequest, "the copy exceeds the caller's own rights; %s", what)
		require.Equal(t, before["1"], after["1"], "a failed copy has moved the tag; %s", what)
		if isPulled {
			m.seen["not pushed"]++
		} else {
			m.seen["not pulled"]++
			require.Equal(t, before, after, "a refused image was written; %s", what)
		}
		return
	}
	if request.IfAccepted && m.status(twin) == http.StatusServiceUnavailable {
		m.seen["awaited"]++
		require.Equal(t, before["1"], after["1"], "the copy ignores the verdict, and has moved the tag; %s", what)
		require.Equal(t, http.StatusAccepted, response.StatusCode, "the copy ignores the verdict; %s", what)
		request.Source = source + ":1@" + string(image.Digest)
		require.Equal(t, http.StatusAccepted, postCopy(t, login.pages, request).StatusCode, what)
		isVulnerable := m.r.IntN(3) == 0
		m.scan(twin, image, isVulnerable)
		m.scan(destination, image, isVulnerable)
		beforeLast = after
		response = postCopy(t, login.pages, request)
		after = m.contents(destination)
	}
	if request.IfAccepted && m.status(twin) != http.StatusOK {
		m.seen["not accepted"]++
		require.Equal(t, before["1"], after["1"], "the copy ignores the verdict, and has moved the tag; %s", what)
		require.Equal(t, http.StatusConflict, response.StatusCode, "the copy ignores the verdict; %s", what)
		untagged := m.contents(twin)
		delete(untagged, "1")
		delete(after, "1")
		require.Equal(t, untagged, after, "the copy differs from the caller's own; %s", what)
		return
	}
	if request.IfAccepted {
		m.seen["accepted"]++
	}
	require.Equal(t, http.StatusOK, response.StatusCode, "the copy lacks the caller's own rights; %s", what)
	require.Equal(t, http.StatusOK, preview.StatusCode, what)
	require.Equal(t, m.contents(twin), after, "the copy differs from the caller's own; %s", what)
	copied := registrytest.Decode[ops.Copied](t, response.Content)
	require.Equal(t, maps.Equal(beforeLast, after), copied.Unchanged, what)
	require.Equal(t, kept, copied.Kept, what)
	isServed := m.status(destination) == http.StatusOK
	require.Equal(t, isServed, copied.Refused == "", what)
	predicted := registrytest.Decode[ops.Copied](t, preview.Content)
	require.Equal(t, maps.Equal(before, after), predicted.Unchanged, what)
	predicted.DryRun, predicted.Refused = false, copied.Refused
	predicted.Unchanged = copied.Unchanged
	require.Equal(t, copied, predicted, what)
	require.True(t, registrytest.Decode[ops.Copied](t, postCopy(t, login.pages, request).Content).Unchanged, "the repetition has written; %s", what)

	m.seen["copied"]++
	m.seen[login.name]++
	m.seen["kept"] += len(kept)
	if !isServed {
		m.seen["refused afterwards"]++
	}
	isExtended := func(a attachedManifest) bool { return before[a.tag] != "" && before[a.tag] != after[a.tag] }
	if slices.ContainsFunc(wanted, isExtended) {
		m.seen["extended"]++
	}
}

func postCopy(t *testing.T, c registrytest.Client, request ops.CopyRequest) registrytest.Response {
	body, err := json.Marshal(request)
	require.NoError(t, err)
	return c.Do("POST", "/ui/copy", body, "Content-Type", "application/json")
}

// pullsAll reports whether a client can pull every manifest of an image.
func pullsAll(c registrytest.Client, repository, reference string, image registrytest.Manifest, attached []attachedManifest) bool {
	references := []string{reference}
	for _, child := range image.Children {
		references = append(references, string(child.Digest))
	}
	for _, a := range attached {
		references = append(references, referenceOf(a))
	}
	return !slices.ContainsFunc(references, func(reference string) bool {
		return c.Status("GET", "/v2/"+repository+"/manifests/"+reference, "Accept", v1.MediaTypeImageIndex+", "+v1.MediaTypeImageManifest) != http.StatusOK
	})
}

func referenceOf(a attachedManifest) string {
	if a.tag != "" {
		return a.tag
	}
	return string(a.Digest)
}

// pushesAll reports whether a client can mount and push an image and its attachments.
func pushesAll(c registrytest.Client, repository, from string, image registrytest.Manifest, attached []attachedManifest) bool {
	var all []attachedManifest
	for _, manifest := range append(slices.Clone(image.Children), image) {
		all = append(all, attachedManifest{Manifest: manifest})
	}
	for _, a := range slices.Concat(all, attached, []attachedManifest{{image, "1"}}) {
		for _, blob := range a.Blobs {
			if c.Status("POST", fmt.Sprintf("/v2/%s/blobs/uploads/?mount=%s&from=%s", repository, blob.Digest, from)) != http.StatusCreated {
				return false
			}
		}
		if c.TryPutManifest(repository, referenceOf(a), a.Blob) != nil {
			return false
		}
	}
	return true
}

// contents describes each tag and each manifest of a repository, with its author.
func (m *copyModel) contents(repository string) map[string]string {
	ctx, all := m.t.Context(), make(map[string]string)
	manifests, err := m.store.ManifestSet(ctx, repository)
	require.NoError(m.t, err)
	for d := range manifests.All() {
		manifest, err := m.store.Manifest(ctx, repository, d)
		require.NoError(m.t, err)
		all[string(d)] = manifest.By
	}
	names := []string{"1", "other"}
	for _, d := range slices.Collect(maps.Keys(all)) {
		names = append(names, images.AttachedTags(digest.Digest(d))...)
	}
	for _, name := range names {
		if tag, err := m.store.Tag(ctx, repository, name); err == nil {
			all[name] = fmt.Sprint(tag.Digest, " by ", tag.By)
		} else {
			require.ErrorIs(m.t, err, images.ErrTagUnknown)
		}
	}
	return all
}

// Without -planted, the test checks only that the edits apply.
func TestCopyModelFindsPlantedBugs(t *testing.T) {
	const exceeds, lacks, differs = "exceeds the caller's own rights", "lacks the caller's own rights", "differs from the caller's own"
	const unserved, verdict = "ignores the verdict", "copier/verdict.go"
	const identity, plan = "v.Identity = id", "copier/plan.go"
	type edits = []plantedtest.Edit
	bugs := []struct {
		name, symptom string
		edits         edits
	}{
		{"the groups are lost", lacks, edits{{File: "login/sessions.go", Old: identity, New: "OLD; if BUG { v.Identity.Groups = nil }"}}},
		{"a manager's robot is exempt", exceeds, edits{{File: "login/sessions.go", Old: identity, New: "OLD; if BUG { v.Identity.Delegated = false }"}}},
		{"the limits of tokens are lost", exceeds, edits{{File: "login/sessions.go", Old: identity, New: "if BUG { id.Limits = nil }; OLD"}}},
		{"pushers are exempt", exceeds, edits{{File: "access/authorizer.go", Old: "&& !s.inProcess", New: "&& (!s.inProcess || BUG)"}}},
		{"attached tags evade the pull rules", exceeds, edits{{
			File: plan, Old: "m, err := p.read(ctx, tag)", New: "OLD; if BUG { m, err = p.store.Tagged(ctx, p.Source.Repository, tag) }",
		}}},
		{"mounts name no source", lacks, edits{{File: "copier/client.go", Old: `"from": {from}}`, New: `OLD; if BUG { query.Del("from") }`}}},
		{"the tag is set first", "has moved", edits{{
			File: plan, Old: "p.add(ctx, push{manifest: p.root})", New: "p.add(ctx, push{manifest: p.root, tag: map[bool]string{true: p.Destination.Tag}[BUG]})",
		}}},
		{"only the index has attachments", differs, edits{{File: plan, Old: "p.unvisited = append(p.unvisited, m.Digest)", New: "if !BUG || m == p.root { OLD }"}}},
		{"signatures are replaced", differs, edits{{File: plan, Old: "if !extends", New: "OLD && !BUG"}}},
		{"a dry run writes", "a dry run has written", edits{{File: "copier/copier.go", Old: "if p.DryRun", New: "OLD && !BUG"}}},
		{"an open verdict sets the tag", unserved, edits{{File: "copier/copier.go", Old: `p.result.Waiting != ""`, New: "OLD && !BUG"}}},
		{"the source's scans and signatures decide", unserved, edits{{
			File: verdict, Old: "Within: pullrules.Notice}", New: "OLD; if BUG && p.IfAccepted { pull.Repository = p.Source.Repository }",
		}}},
		{"the quota is not checked first", "has used quota", edits{{File: "copier/copier.go", Old: "err = p.checkQuota(ctx)", New: "if !BUG { OLD }"}}},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, bug.edits...)
	}
	if !seedtest.Planted() {
		return
	}
	t.Setenv("ELLIPTICS_TEST_LONG", "1")
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-test.run=TestCopyModel$"), bug.symptom)
		})
	}
}
