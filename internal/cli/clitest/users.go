package clitest

import (
	"cmp"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// NewAuditedSite returns a stopped registry with a bucket, an audit log, and additional sections.
// In the sections, USERS stands for the password file of the given users.
func NewAuditedSite(t *testing.T, fake *s3test.Server, users []string, sections string) *WorldSite {
	s := &WorldSite{Site: *NewSite(t, servertest.BucketSection(fake.Options)+sections)}
	s.Client = &http.Client{Transport: new(http.Transport), Timeout: StoreTimeout}
	t.Cleanup(s.Client.CloseIdleConnections)
	s.Configure("USERS", s.Write("users", UsersWith(t, WorldPassword, users...)))
	s.EnableAudit()
	return s
}

const (
	ProdApp       = "/v2/prod/app/"
	WorldPassword = "s3cr3t"
	KeptNightlies = 2
	TagQuota      = 2

	WorldVulnerability = "CVE-2019-10744"
)

// WorldSite is a registry that keeps its address when it restarts.
type WorldSite struct {
	Site
	Name, Address string
	Sections      string // YAML appended to the configuration; its first lines may continue the policy section
	HasScanner    bool
	Client        *http.Client
}

func (s *WorldSite) ShutDown() {
	s.Client.CloseIdleConnections()
	s.Stop()
}

// As returns a client that logs in as a user, or with a token.
func (s *WorldSite) As(user string) registrytest.Client {
	c := registrytest.New(s.T, s.Base).Via(s.Client)
	if strings.HasPrefix(user, access.SecretPrefix) {
		return c.As("robot", user)
	}
	return c.As(user, WorldPassword)
}

func (s *WorldSite) Do(user, method, path, mediaType string, body []byte) (int, []byte) {
	s.T.Helper()
	r := s.As(user).Do(method, path, body, "Content-Type", mediaType)
	return r.StatusCode, r.Content
}

// Must is like Do, but requires a status.
func (s *WorldSite) Must(want int, user, method, path, mediaType string, body []byte) []byte {
	s.T.Helper()
	status, content := s.Do(user, method, path, mediaType, body)
	require.Equal(s.T, want, status, "%s: %s %s: %.500s", s.Name, method, path, content)
	return content
}

func (s *WorldSite) Get(user, path string) []byte {
	s.T.Helper()
	return s.Must(http.StatusOK, user, "GET", path, "", nil)
}

// Pull returns the status of a request for a manifest in prod/app.
func (s *WorldSite) Pull(user, reference string) int {
	status, _ := s.Do(user, "GET", ProdApp+"manifests/"+reference, "", nil)
	return status
}

func (s *WorldSite) PutBlob(mediaType string, content []byte) v1.Descriptor {
	return s.As("ci").PushBlob("prod/app", registrytest.NewBlob(mediaType, content))
}

// PutManifest pushes a manifest or an index, by digest if the tag is "".
func (s *WorldSite) PutManifest(tag string, content []byte) v1.Descriptor {
	d := v1.Descriptor{MediaType: registrytest.Decode[v1.Manifest](s.T, content).MediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	s.Must(http.StatusCreated, "ci", "PUT", ProdApp+"manifests/"+cmp.Or(tag, string(d.Digest)), d.MediaType, content)
	return d
}
