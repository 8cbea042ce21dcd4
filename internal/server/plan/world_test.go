package plan_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/plan"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var users = []string{"alice", "bob", "carol"}

// world is a registry in memory, with the components that a server has.
type world struct {
	*imagestest.Registry
	dir     string
	signers map[string]*signaturetest.Signer
	checker *pullrules.Checker
	tokens  *tokens.Store
	planner *plan.Planner
	serial  int

	withIssuer *plan.Planner // for proposals with access rules, which an issuer needs
}

func newWorld(t *testing.T) *world {
	w := &world{Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), dir: t.TempDir()}
	w.signers = map[string]*signaturetest.Signer{"release": signaturetest.NewSigner(t), "staging": signaturetest.NewSigner(t)}
	w.checker = pullrules.New(w.Store, pullrules.Options{Now: w.Store.Now})
	w.tokens = tokens.New(w.Records(), tokens.Options{Now: w.Store.Now})
	hash, err := bcrypt.GenerateFromPassword([]byte("password"), bcrypt.MinCost)
	require.NoError(t, err)
	var lines string
	for _, user := range users {
		lines += fmt.Sprintf("%s:%s\n", user, hash)
	}
	w.write("users", lines)
	w.startPlanners(w.Store)
	return w
}

// startPlanners lets the plans read a store, and leaves the world without rules.
func (w *world) startPlanners(store *images.Store) {
	opt := plan.Options{Settings: w.apply("policy: {access: []}"), Images: store, PullRules: w.checker, Tokens: w.tokens}
	w.withIssuer = plan.New(opt)
	opt.Settings = w.apply("")
	w.planner = plan.New(opt)
}

func (w *world) write(name, text string) string {
	path := filepath.Join(w.dir, name)
	require.NoError(w.T, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// file writes a complete configuration with the given sections.
func (w *world) file(sections string) string {
	const base = `version: 0.1
storage: {delete: {enabled: true}, elliptics: {embedded: %[1]s/data}}
auth:
  htpasswd: {realm: test, path: %[1]s/users}
`
	const issuer = `  oidc: [{name: company, issuer: "https://127.0.0.1:1", audience: registry, user: preferred_username, groups: groups}]
`
	if strings.Contains(sections, "access:") { // An issuer needs access rules.
		sections = issuer + sections
	}
	return w.write("config.yml", fmt.Sprintf(base, w.dir)+sections)
}

// apply loads a configuration, as a reload does.
func (w *world) apply(sections string) *config.Settings {
	w.T.Helper()
	settings, err := config.Load(w.file(sections))
	require.NoError(w.T, err, sections)
	trust, _, err := options.TrustStore(settings.Config)
	require.NoError(w.T, err)
	w.SetRules(settings.Policy)
	w.checker.Configure(settings.Policy, trust)
	return settings
}

// request returns a request of a caller who may pull everything, and who has no key files.
func (w *world) request(sections string) plan.Request {
	w.T.Helper()
	proposal, err := config.ReadProposal(w.file(sections))
	require.NoError(w.T, err, sections)
	return plan.Request{Proposal: proposal.Text, MayPull: func(string) bool { return true }}
}

func (w *world) plan(r plan.Request) *plan.Plan {
	w.T.Helper()
	planner := w.planner
	if strings.Contains(r.Proposal, `"access":`) {
		planner = w.withIssuer
	}
	p, err := planner.Plan(w.T.Context(), r)
	require.NoError(w.T, err, r.Proposal)
	return p
}

// image pushes a new image that a scanner can examine.
func (w *world) image(repository string, tags ...string) *images.Manifest {
	w.serial++
	settings := imagestest.PutBlob(w.T, w.Store, repository, []byte(`{"os":"linux"}`))
	settings.MediaType = v1.MediaTypeImageConfig
	layer := imagestest.PutBlob(w.T, w.Store, repository, imagestest.Random(1000, uint64(w.serial)))
	return w.Put(repository, imagestest.Image(w.T, settings, nil, layer), tags...)
}

func (w *world) sign(repository string, m *images.Manifest, signer string) {
	const mediaType = string(signaturetest.Bundle)
	subject := imagestest.PointTo(m)
	empty := imagestest.PutBlob(w.T, w.Store, repository, []byte("{}"))
	empty.MediaType = v1.MediaTypeEmptyJSON
	bundle := imagestest.PutBlob(w.T, w.Store, repository, w.signers[signer].Bundle(subject))
	bundle.MediaType = mediaType
	w.Put(repository, imagestest.Image(w.T, empty, func(m *v1.Manifest) { m.Subject, m.ArtifactType = &subject, mediaType }, bundle))
}

func (w *world) run(list ...running.Image) {
	require.NoError(w.T, running.Replace(w.T.Context(), w.Store, running.Report{Environment: "production", Images: list}))
}

func summaries(p *plan.Plan) (lines []string) {
	for _, c := range p.Changes {
		lines = append(lines, c.Kind+": "+c.Summary)
	}
	return lines
}
