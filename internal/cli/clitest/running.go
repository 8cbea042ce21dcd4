package clitest

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

// RestartWith restarts the registry with a replacement in its configuration.
func (s *RunningSite) RestartWith(old, replacement string) {
	s.ShutDown()
	s.Configure(old, replacement)
	require.NoError(s.T, s.Start())
}

// RequireSameByURL requires a command to end and print the same with a URL as with --config.
func (s *RunningSite) RequireSameByURL(status int, args string) {
	s.T.Helper()
	words := strings.Fields(args)
	local := RunIn(s.T, s.Dir, append([]string{"mirror"}, words...)...)
	require.Equal(s.T, status, local.Status, "%s: %s", args, local.ErrOut)
	require.Equal(s.T, local, s.Mirror("root", words[0], words[1:]...), args)
}

const runningConfig = `version: 0.1
http: {addr: ADDRESS}
log: {level: error, accesslog: {disabled: true}, audit: DIR/audit.log}
storage: {delete: {enabled: true}, elliptics: {embedded: DIR/data, sync: none, hosts: [registry.test]}}
auth: {htpasswd: {realm: test, path: DIR/users}}
signatures: [{name: release, file: KEY}]
mirror: {registries: [{name: docker.io, url: "UPSTREAM", followdeletions: true, check: 1s, repositories: ["library/*"]}]}
policy:
  access:
    - {name: all, repositories: ["**"], push: [ci], delete: [ci], pull: [root]}
    - {name: reporters, repositories: ["prod/**", "docker.io/**"], report: ["robot:k8s", "robot:other"]}
    - {name: operators, admin: [root]}
  retention: [{name: newest, repositories: ["prod/**"], tags: ["*"], newest: 1}]
`

// RunningSite is a registry whose environment "abandoned" was reported three days ago.
type RunningSite struct {
	*WorldSite
	Config string
}

func NewRunningSite(t *testing.T, upstream string) *RunningSite {
	s := &RunningSite{WorldSite: &WorldSite{Site: Site{T: t, Dir: t.TempDir()}, Address: porttest.Address(t), Client: new(http.Client)}}
	s.Config = strings.NewReplacer("ADDRESS", s.Address, "DIR", s.Dir, "KEY", signaturetest.NewSigner(t).KeyFile, "UPSTREAM", upstream).Replace(runningConfig)
	s.Write("registry.yml", s.Config)
	s.Write("users", UsersWith(t, WorldPassword, "ci", "root"))
	past := func() time.Time { return time.Now().Add(-3 * imagestest.Day) }
	WithImageStore(t, filepath.Join(s.Dir, "data"), past, nil, func(store *images.Store) {
		imagestest.CollectedUntil(t, store.DB().Records(), past())
		report := running.Report{Environment: "abandoned", Images: []running.Image{{Repository: "old", Reference: "1"}}}
		require.NoError(t, running.Replace(t.Context(), store, report))
	})
	require.NoError(t, s.Start())
	for _, user := range []string{"root", "ci", "robot:k8s", "robot:other"} {
		s.Write(strings.TrimPrefix(user, "robot:"), s.Token(user))
	}
	return s
}

// Running runs a subcommand of "running" as a user, and returns all of its output.
func (s *RunningSite) Running(status int, user, command string, args ...string) string {
	s.T.Helper()
	r := Run(s.T, append([]string{"running", command, s.Base, "--token-file", filepath.Join(s.Dir, user)}, args...)...)
	require.Equal(s.T, status, r.Status, "%s%s", r.Out, r.ErrOut)
	return r.Out + r.ErrOut
}

func (s *RunningSite) Report(status int, user, input string, flags ...string) string {
	s.T.Helper()
	return s.Running(status, user, "report", append(flags, "production", "--file", s.Write("input", input))...)
}

func (s *RunningSite) Push(tag string) digest.Digest {
	config := s.PutBlob(v1.MediaTypeImageConfig, fmt.Appendf(nil, `{"os":"linux","architecture":"amd64","author":%q}`, tag))
	return s.PutManifest(tag, imagestest.Image(s.T, config, nil)).Digest
}
