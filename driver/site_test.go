//go:build full

package driver_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/distribution/distribution/v3/registry/storage"
	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// host is Distribution's application with a replaceable driver. Replacing the driver simulates a
// restart, and is much cheaper than a new application.
type host struct {
	storagedriver.StorageDriver
	options hostOptions
	mode    driver.Mode // what the factory selects for the application
	app     http.Handler
}

type hostOptions struct {
	cache      bool // the inmemory cache of descriptors, which outlives the drivers, like Redis
	middleware bool // The driver's optional methods are hidden.
	sparse     bool // An index may lack platforms.
}

// seekingHost passes on the optional method that host hides.
type seekingHost struct{ *host }

func (h seekingHost) ReadSeeker(ctx context.Context, p string) (io.ReadSeekCloser, error) {
	type seekingDriver interface {
		ReadSeeker(context.Context, string) (io.ReadSeekCloser, error)
	}
	return h.StorageDriver.(seekingDriver).ReadSeeker(ctx, p)
}

type hostFactory struct{}

func (hostFactory) Create(ctx context.Context, parameters map[string]any) (storagedriver.StorageDriver, error) {
	h := parameters["host"].(*host)
	h.mode = driver.ModeFor(ctx)
	if h.options.middleware {
		return h, nil
	}
	return seekingHost{h}, nil
}

func init() { factory.Register("host", hostFactory{}) }

// newHost must be called outside a synctest bubble, because the application leaks a goroutine.
func newHost(t *testing.T) *host { return newHostWith(t, hostOptions{}) }

func newHostWith(t *testing.T, options hostOptions) *host {
	level := logrus.GetLevel()
	logrus.SetLevel(logrus.PanicLevel)
	t.Cleanup(func() { logrus.SetLevel(level) })
	h := &host{options: options}
	config := &configuration.Configuration{
		Storage: configuration.Storage{
			"host":        {"host": h},
			"delete":      {"enabled": true},
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
		Catalog: configuration.Catalog{MaxEntries: 1000},
		Tags:    configuration.Tags{MaxTags: 1000},
	}
	if options.cache {
		config.Storage["cache"] = configuration.Parameters{"blobdescriptor": "inmemory"}
	}
	if options.sparse {
		config.Validation.Manifests.Indexes.Platforms = "none"
	}
	config.Validation.Manifests.URLs.Allow = []string{`^https://layers\.invalid/`}
	config.HTTP.Secret = "s3cr3t"
	h.app = handlers.NewApp(context.Background(), config)
	return h
}

// crash says where a process stops writing. The zero value means never.
type crash struct {
	before int    // the number of the first write that is not acknowledged, from 1
	stored uint32 // the one group that stores this write, or 0
}

// process is one process's view of simulated groups.
type process struct {
	*kvtest.Mem
	crash       crash
	unreachable uint32 // a group, or 0
	isFull      bool   // Only writes that use the reserve succeed.

	mu      sync.Mutex
	writes  map[uint32]int
	crashed bool
}

var errCrashed = errors.New("the process has crashed")

func (p *process) mayWrite(group uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes[group]++
	n := p.writes[group]
	if p.crash.before == 0 || n < p.crash.before {
		return true
	}
	p.crashed = true
	return n == p.crash.before && group == p.crash.stored
}

func (p *process) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if group == p.unreachable {
		return kv.Value{}, kvtest.ErrDown
	}
	return p.Mem.Read(ctx, group, key, offset, size)
}

func (p *process) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if group == p.unreachable {
		return kvtest.ErrDown
	}
	if p.isFull && !kv.UsesReserve(ctx) {
		return kv.ErrNoSpace
	}
	if !p.mayWrite(group) {
		return errCrashed
	}
	return p.Mem.Write(ctx, group, key, w)
}

func (p *process) Remove(ctx context.Context, group uint32, key string) error {
	if !p.mayWrite(group) {
		return errCrashed
	}
	return p.Mem.Remove(ctx, group, key)
}

// site is a registry, with a client that knows everything that it has ever tried to push.
type site struct {
	t      *testing.T
	host   *host
	groups *kvtest.Mem                 // nil for the oracle
	oracle storagedriver.StorageDriver // replaces the driver under test
	isFull bool                        // see process

	contents   map[digest.Digest][]byte
	references map[ref]bool
	transcript []string // the answers, in a form that does not depend on the driver
}

// ref is a tag or the digest of a manifest in a repository.
type ref struct{ repository, name string }

func (r ref) isTag() bool    { return !strings.Contains(r.name, ":") }
func (r ref) String() string { return "/v2/" + r.repository + "/manifests/" + r.name }

func newSite(t *testing.T, h *host, groups ...uint32) *site {
	s := &site{t: t, host: h, contents: make(map[digest.Digest][]byte), references: make(map[ref]bool)}
	if len(groups) > 0 {
		s.groups = kvtest.NewMem(groups...)
		s.withStore(crash{}, func(records *store.Records) { require.NoError(t, records.InitTrash(t.Context())) })
	}
	return s
}

func (s *site) clone() *site {
	c := *s
	c.contents, c.references, c.transcript = maps.Clone(s.contents), maps.Clone(s.references), nil
	c.groups = kvtest.NewMem(s.groups.Groups()...)
	for group, values := range s.groups.Values {
		c.groups.Values[group] = maps.Clone(values)
	}
	return &c
}

func (s *site) newProcess(c crash) *process {
	return &process{Mem: s.groups, crash: c, isFull: s.isFull, writes: make(map[uint32]int)}
}

// withDriver runs f as a new process.
func (s *site) withDriver(mode driver.Mode, c crash, f func()) *process {
	p := s.newProcess(c)
	s.host.StorageDriver = s.oracle
	if s.oracle == nil {
		d, err := driver.NewOn(p, mode)
		require.NoError(s.t, err)
		defer func() { require.NoError(s.t, d.Close()) }()
		s.host.StorageDriver = d
	}
	f()
	return p
}

// serving runs f while a registry runs without faults.
func (s *site) serving(f func()) { s.withDriver(s.host.mode, crash{}, f) }

func (s *site) withStore(c crash, f func(*store.Records)) *process {
	p := s.newProcess(c)
	records, err := store.New(p, store.Options{})
	require.NoError(s.t, err)
	defer func() { require.NoError(s.t, records.Close()) }()
	f(records)
	return p
}

// check runs Fsck or Scrub, which may fail only by a crash.
func (s *site) check(tool func(context.Context, *backend.Storage, fsck.Options) (*fsck.Report, error), opt fsck.Options, c crash) (report *fsck.Report, crashed bool) {
	var err error
	p := s.withStore(c, func(records *store.Records) { report, err = tool(s.t.Context(), backend.Simulated(records), opt) })
	if !p.crashed {
		require.NoError(s.t, err)
	}
	return report, p.crashed
}

var (
	uploadID  = regexp.MustCompile(`uploads/[^?]+\?_state=[^&]*`)
	errorCode = regexp.MustCompile(`"code":"\w+"`)
)

func (s *site) request(method, target, mediaType string, body []byte) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
	r.Header.Set("Content-Type", mediaType)
	r.Header["Accept"] = []string{v1.MediaTypeImageManifest, v1.MediaTypeImageIndex}
	w := httptest.NewRecorder()
	s.host.app.ServeHTTP(w, r)
	if s.transcript != nil {
		content := digest.FromBytes(w.Body.Bytes()).String()
		if w.Code >= http.StatusBadRequest {
			content = errorCode.FindString(w.Body.String())
		}
		s.note(method, uploadID.ReplaceAllString(target, "uploads/ID"), w.Code, w.Header()["Docker-Content-Digest"], w.Header()["Range"], content)
	}
	return w
}

func (s *site) note(answer ...any) {
	if s.transcript != nil {
		s.transcript = append(s.transcript, fmt.Sprintln(answer...))
	}
}

func (s *site) get(target string) *httptest.ResponseRecorder {
	return s.request(http.MethodGet, target, "", nil)
}

// upload sends a blob in the given number of PATCH requests, and returns the upload's location.
func (s *site) upload(repository string, content []byte, parts int) (location string, ok bool) {
	w := s.request(http.MethodPost, "/v2/"+repository+"/blobs/uploads/", "", nil)
	for part := range slices.Chunk(content, len(content)/parts+1) {
		if w.Code != http.StatusAccepted {
			break
		}
		w = s.request(http.MethodPatch, w.Header().Get("Location"), "application/octet-stream", part)
	}
	return w.Header().Get("Location"), w.Code == http.StatusAccepted
}

func (s *site) pushBlob(repository string, content []byte, parts int) bool {
	d := digest.FromBytes(content)
	s.contents[d] = content
	if s.request(http.MethodHead, "/v2/"+repository+"/blobs/"+d.String(), "", nil).Code == http.StatusOK {
		return true
	}
	location, ok := s.upload(repository, content, parts)
	return ok && s.request(http.MethodPut, location+"&digest="+d.String(), "", nil).Code == http.StatusCreated
}

// document is a manifest or an index.
type document struct {
	SchemaVersion int             `json:"schemaVersion"`
	MediaType     string          `json:"mediaType"`
	Config        *v1.Descriptor  `json:"config,omitempty"`
	Layers        []v1.Descriptor `json:"layers,omitempty"`
	Manifests     []v1.Descriptor `json:"manifests,omitempty"`
	Subject       *v1.Descriptor  `json:"subject,omitempty"`
}

func (s *site) pushManifest(r ref, content []byte) bool {
	var m document
	require.NoError(s.t, json.Unmarshal(content, &m))
	d := digest.FromBytes(content)
	s.contents[d] = content
	s.references[r] = true
	s.references[ref{r.repository, d.String()}] = true
	return s.request(http.MethodPut, r.String(), m.MediaType, content).Code == http.StatusCreated
}

// pulls maps each reference that can be pulled completely to the digests of its parts, beginning
// with the manifest.
type pulls map[ref][]digest.Digest

// pullAll tries to pull everything that was ever pushed.
func (s *site) pullAll() pulls {
	answers := make(map[string][]byte)
	fetch := func(target string) []byte {
		if _, isKnown := answers[target]; !isKnown {
			answers[target] = nil
			if w := s.get(target); w.Code == http.StatusOK {
				answers[target] = w.Body.Bytes()
			}
		}
		return answers[target]
	}
	all := make(pulls)
	for _, r := range slices.SortedFunc(maps.Keys(s.references), func(a, b ref) int { return strings.Compare(a.String(), b.String()) }) {
		if parts := s.pull(r, fetch); parts != nil {
			all[r] = parts
		}
	}
	return all
}

func (s *site) pull(r ref, fetch func(target string) []byte) []digest.Digest {
	content := fetch(r.String())
	var m document
	if json.Unmarshal(content, &m) != nil {
		return nil
	}
	parts := []digest.Digest{digest.FromBytes(content)}
	for _, child := range m.Manifests {
		below := s.pull(ref{r.repository, child.Digest.String()}, fetch)
		if below == nil {
			return nil
		}
		parts = append(parts, below...)
	}
	if m.Config != nil {
		m.Layers = append(m.Layers, *m.Config)
	}
	for _, blob := range m.Layers {
		if !bytes.Equal(fetch("/v2/"+r.repository+"/blobs/"+blob.Digest.String()), s.contents[blob.Digest]) {
			return nil
		}
		parts = append(parts, blob.Digest)
	}
	return parts
}

// names returns the sorted names in the catalog or in a list of tags.
func (s *site) names(target string) []string {
	transcript := s.transcript
	s.transcript = nil // The drivers order nested repositories differently.
	w := s.get(target)
	s.transcript = transcript
	var list struct{ Repositories, Tags []string }
	require.NoError(s.t, json.Unmarshal(w.Body.Bytes(), &list))
	names := slices.Sorted(slices.Values(slices.Concat(list.Repositories, list.Tags)))
	s.note(target, w.Code, names)
	return names
}

// markAndSweep does what Distribution's garbage-collect does with its driver.
func (s *site) markAndSweep(opt storage.GCOpts) error {
	registry, err := storage.NewRegistry(s.t.Context(), s.host)
	require.NoError(s.t, err)
	opt.Quiet = true
	return storage.MarkAndSweep(s.t.Context(), s.host, registry, opt)
}
