package clitest

import (
	"cmp"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Site is a registry's directory. Its configuration usually names a bucket.
type Site struct {
	T         *testing.T
	Dir, Base string
	Stop      func()
	Storage   *backend.Storage
	Server    *server.Server
	Log       slog.Handler // nil discards the log
}

// NewSite writes a configuration with additional sections. It creates no data directory.
func NewSite(t *testing.T, sections string) *Site {
	site := &Site{T: t, Dir: t.TempDir()}
	const base = "version: 0.1\nhttp: {addr: '127.0.0.1:0'}\nlog: {level: error, accesslog: {disabled: true}}\n"
	site.Write("registry.yml", base+"storage: {elliptics: {embedded: "+site.Dir+"/data, sync: none}}\n"+sections)
	return site
}

func NewBucketSite(t *testing.T, s *s3test.Server) *Site {
	return NewSite(t, servertest.BucketSection(s.Options))
}

// RefuseIf makes a bucket answer the matching requests with a status.
func RefuseIf(fake *s3test.Server, status int, matches func(*http.Request) bool) {
	fake.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !matches(r) {
			return false
		}
		w.WriteHeader(status)
		return true
	})
}

// File returns the path of the configuration.
func (s *Site) File() string { return filepath.Join(s.Dir, "registry.yml") }

// CopyDataTo gives another site a copy of this stopped site's data directory.
func (s *Site) CopyDataTo(other *Site) {
	require.NoError(s.T, os.CopyFS(filepath.Join(other.Dir, "data"), os.DirFS(filepath.Join(s.Dir, "data"))))
}

// Token creates a token with the arguments of --for, and returns its secret.
func (s *Site) Token(args string) string {
	var token ops.NewToken
	s.JSON(0, "token create --for "+args, &token)
	return token.Secret
}

func (s *Site) Start() error {
	server, err := server.New(s.T.Context(), servertest.Load(s.T, s.File()), slog.New(cmp.Or(s.Log, slog.DiscardHandler)))
	if err != nil {
		return err
	}
	s.Base = "http://" + server.Addr().String()
	s.Stop = servertest.Run(s.T, server).Stop
	s.Storage = server.Storage()
	s.Server = server
	return nil
}

// Serve starts the registry, and returns a pusher that writes to its store.
func (s *Site) Serve() *Pusher {
	require.NoError(s.T, s.Start())
	return &Pusher{s.T, servertest.Images(s.T, s.Storage)}
}

// Run runs a command, requires an exit status, and returns both outputs.
func (s *Site) Run(status int, args string) string {
	s.T.Helper()
	r := RunIn(s.T, s.Dir, strings.Fields(args)...)
	require.Equal(s.T, status, r.Status, "%s: %s%s", args, r.Out, r.ErrOut)
	return r.Out + r.ErrOut
}

func (s *Site) JSON(status int, args string, into any) {
	s.T.Helper()
	DecodeStrictly(s.T, s.Run(status, args+" --json"), into)
}

// Write writes a file in the site's directory, and returns its path.
func (s *Site) Write(name, content string) string {
	return filetest.Write(s.T, filepath.Join(s.Dir, name), content)
}

func (s *Site) API() registrytest.Client {
	return registrytest.New(s.T, s.Base).With("Accept", OciImage)
}

func (s *Site) RequireImage(reference string, want v1.Descriptor, layer string) {
	s.T.Helper()
	repository, tag, _ := strings.Cut(reference, ":")
	manifest := s.API().Do("GET", "/v2/"+repository+"/manifests/"+tag, nil).Text()
	require.Equal(s.T, want.Digest, digest.FromString(manifest), manifest)
	blob := s.API().Do("GET", "/v2/"+repository+"/blobs/"+string(digest.FromString(layer)), nil).Text()
	require.True(s.T, blob == layer, "the layer of %s", reference)
}

// AwaitPushStatus waits until a request to start an upload is answered with the HTTP status want,
// and returns the response's body.
func (s *Site) AwaitPushStatus(want int) (body string) {
	s.T.Helper()
	require.Eventually(s.T, func() bool {
		r := s.API().Do("POST", "/v2/shop/app/blobs/uploads/", nil)
		body = r.Text()
		return r.StatusCode == want
	}, WaitTimeout, 20*time.Millisecond)
	return body
}

func BlobObjects(t *testing.T, c s3.Client, content string) []s3.Object {
	objects, err := layout.New(c).ObjectsOf(t.Context(), digest.FromString(content))
	require.NoError(t, err)
	return objects
}

func DeleteBlobObjects(t *testing.T, c s3.Client, content string) {
	objects := BlobObjects(t, c, content)
	require.NotEmpty(t, objects)
	for _, o := range objects {
		require.NoError(t, c.Delete(t.Context(), o.Key))
	}
}

// Configure changes the configuration as servertest.Edit does.
func (s *Site) Configure(old, replacement string) {
	servertest.Edit(s.T, s.File(), old, replacement)
}

// EnableAudit adds an audit log to the configuration, and returns its path.
func (s *Site) EnableAudit() string {
	file := filepath.Join(s.Dir, "audit.log")
	s.Configure("log: {", "log: {audit: "+file+", ")
	return file
}

// StartInBackground starts the registry, and waits only until it answers /livez. It returns a
// client for the registry, and a channel that receives the result of the start.
func (s *Site) StartInBackground() (client *Site, result <-chan error) {
	address := porttest.Address(s.T)
	s.Configure("127.0.0.1:0", address)
	started := make(chan error, 1)
	go func() { started <- s.Start() }()
	client = &Site{T: s.T, Base: "http://" + address}
	client.Await("/livez")
	return client, started
}

// Await waits until a GET request for path succeeds. A registry that has waited for its bucket
// already answers requests, with status 503, between the end of start and Server.Run.
func (s *Site) Await(path string) {
	s.T.Helper()
	require.Eventually(s.T, func() bool {
		return s.API().Status("GET", path) == http.StatusOK
	}, WaitTimeout, 10*time.Millisecond, path)
}

func IsBlobRequest(r *http.Request, method string) bool {
	return r.Method == method && strings.Contains(r.URL.Path, "/blobs/")
}

const (
	OciImage = "application/vnd.oci.image.manifest.v1+json"
	OciIndex = "application/vnd.oci.image.index.v1+json"
)
