package images_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// A run may focus half of its requests on one of these topics.
const (
	aboutAnything = iota
	aboutUploads
	aboutCatalog
	aboutReviews // garbage collection of blobs that two repositories share
)

// request is a simulated client's request to a registry.
type request struct {
	kind     *kind
	repo     string
	from     string // the source repository of a mount
	layer    *layer
	artifact *artifact
	tags     []string
	session  *session
	at, to   int64 // the byte range of an upload part
	must     bool  // the request must succeed, because all faults have ended
}

func (q request) String() string {
	s := q.kind.name
	if q.repo != "" {
		s += " " + q.repo
	}
	if q.from != "" {
		s += " from " + q.from
	}
	if q.layer != nil {
		s += " " + q.layer.name
	}
	if q.artifact != nil {
		s += " " + q.artifact.name
	}
	if len(q.tags) > 0 {
		s += " " + strings.Join(q.tags, ",")
	}
	if q.session != nil {
		s += fmt.Sprintf(" %s [%d, %d)", q.session.id, q.at, q.to)
	}
	return s
}

// kind defines how one type of request is executed and checked.
type kind struct {
	name string
	// do executes the request. It runs in its own goroutine.
	do func(ctx context.Context, m *model, s *images.Store, fs *store.Records, c *call) (any, error)
	// enter checks the response, or registers a check for the end of the run.
	enter func(m *model, c *call)
}

// These are the kinds of requests. Their functions refer to other kinds, so init sets them to avoid
// an initialization cycle.
var (
	pushBlob       = &kind{name: "put blob"}
	mountBlob      = &kind{name: "mount"}
	getBlob        = &kind{name: "get blob"}
	deleteBlob     = &kind{name: "delete blob"}
	putManifest    = &kind{name: "put manifest"}
	pull           = &kind{name: "pull"}
	pullTag        = &kind{name: "pull tag"}
	deleteManifest = &kind{name: "delete manifest"}
	deleteTag      = &kind{name: "delete tag"}
	listTags       = &kind{name: "list tags"}
	listReferrers  = &kind{name: "list referrers"}
	listCatalog    = &kind{name: "list repositories"}
	appendUpload   = &kind{name: "append"}
	askUpload      = &kind{name: "ask upload"}
	finishUpload   = &kind{name: "finish"}
	cancelUpload   = &kind{name: "cancel"}
	emptyTrash     = &kind{name: "empty trash"}
	review         = &kind{name: "review"}
	auditAll       = &kind{name: "audit"}
)

func init() {
	for _, k := range []struct {
		kind  *kind
		do    func(ctx context.Context, m *model, s *images.Store, fs *store.Records, c *call) (any, error)
		enter func(m *model, c *call)
	}{
		{pushBlob, doPutBlob, enterBlobWritten},
		{mountBlob, doMount, enterMount},
		{getBlob, doGetBlob, enterGetBlob},
		{deleteBlob, doDeleteBlob, enterDeleteBlob},
		{putManifest, doPutManifest, enterPutManifest},
		{pull, doPull, enterPull},
		{pullTag, doPullTag, enterPullTag},
		{deleteManifest, doDeleteManifest, enterDeleteManifest},
		{deleteTag, doDeleteTag, enterDeleteTag},
		{listTags, doListTags, enterListTags},
		{listReferrers, doListReferrers, enterListReferrers},
		{listCatalog, doListCatalog, enterListCatalog},
		{appendUpload, doAppend, enterAppend},
		{askUpload, doAskUpload, enterAskUpload},
		{finishUpload, doFinish, enterFinish},
		{cancelUpload, doCancel, enterCancel},
		{emptyTrash, doEmptyTrash, func(*model, *call) {}},
		{review, doReview, func(*model, *call) {}},
		{auditAll, doAudit, enterAudit},
	} {
		k.kind.do, k.kind.enter = k.do, k.enter
	}
}

// invent chooses a client's next requests.
func (m *model) invent() []request {
	r := m.rng
	repo := m.repos[r.IntN(len(m.repos))]
	l := m.layers[r.IntN(len(m.layers))]
	a := m.pushed[r.IntN(len(m.pushed))]
	tag := m.tags[r.IntN(len(m.tags))]
	one := func(q request) []request { return []request{q} }
	which := r.IntN(30)
	switch {
	case m.about == aboutUploads && r.IntN(2) == 0:
		which = 27 + r.IntN(3)
	case m.about == aboutCatalog && r.IntN(2) == 0:
		which = []int{3, 14, 26}[r.IntN(3)]
	case m.about == aboutReviews && r.IntN(3) > 0:
		which = []int{0, 3, 7, 8, 8, 9, 14, 14, 18, 20}[r.IntN(10)]
	}
	switch which {
	case 0, 1, 2:
		return m.push(repo, a)
	case 3, 4, 5, 6:
		return one(request{kind: putManifest, repo: repo, artifact: a, tags: m.someTags()})
	case 7:
		return one(request{kind: pushBlob, repo: repo, layer: l})
	case 8:
		from := append([]string{""}, m.repos...) // "" mounts from any repository
		return one(request{kind: mountBlob, repo: repo, from: from[r.IntN(len(from))], layer: l})
	case 9, 10, 11:
		return one(request{kind: pull, repo: repo, artifact: a})
	case 12, 13:
		return one(request{kind: pullTag, repo: repo, tags: []string{tag}})
	case 14, 15, 16, 17:
		return one(request{kind: deleteManifest, repo: repo, artifact: a})
	case 18, 19:
		return one(request{kind: deleteTag, repo: repo, tags: []string{tag}})
	case 20, 21, 22:
		return one(request{kind: deleteBlob, repo: repo, layer: l})
	case 23:
		return one(request{kind: getBlob, repo: repo, layer: l})
	case 24:
		return one(request{kind: listTags, repo: repo})
	case 25:
		return one(request{kind: listReferrers, repo: repo, artifact: a})
	case 26:
		return one(request{kind: listCatalog})
	case 27:
		all := int64(len(l.bytes))
		s := &session{id: fmt.Sprintf("upload%d", len(m.sessions)), repo: repo, layer: l, cut: all / 2}
		if all > format.InlineLimit { // make the first part too large to be stored inline
			s.cut = all - 1000
		}
		m.sessions = append(m.sessions, s)
		script := []request{m.part(s, appendUpload, 0, s.cut), m.part(s, appendUpload, s.cut, all), m.part(s, finishUpload, all, all)}
		if r.IntN(3) == 0 {
			script = []request{script[0], m.part(s, finishUpload, s.cut, all)}
		}
		return script
	}
	if len(m.sessions) == 0 {
		return nil
	}
	s := m.sessions[r.IntN(len(m.sessions))]
	all := int64(len(s.layer.bytes))
	switch r.IntN(8) {
	case 0:
		return one(m.part(s, appendUpload, 0, s.cut))
	case 1:
		return one(m.part(s, appendUpload, s.cut, s.cut+r.Int64N(all-s.cut+1)))
	case 2:
		return one(m.part(s, appendUpload, s.cut, all))
	case 3:
		return one(m.part(s, finishUpload, s.cut, all))
	case 4:
		return one(m.part(s, cancelUpload, 0, 0))
	case 5:
		return one(m.part(s, askUpload, 0, 0))
	}
	return one(m.part(s, finishUpload, all, all))
}

func (m *model) part(s *session, k *kind, at, to int64) request {
	return request{kind: k, repo: s.repo, layer: s.layer, session: s, at: at, to: to}
}

func (m *model) someTags() (tags []string) {
	for _, t := range m.tags {
		if m.rng.IntN(2) == 0 {
			tags = append(tags, t)
		}
	}
	return tags
}

// push returns the requests that push an artifact and everything it references.
func (m *model) push(repo string, a *artifact) (script []request) {
	for _, l := range a.layers {
		q := request{kind: pushBlob, repo: repo, layer: l}
		if m.rng.IntN(4) == 0 {
			q.kind, q.from = mountBlob, m.repos[m.rng.IntN(len(m.repos))]
		}
		script = append(script, q)
	}
	for _, c := range a.children {
		script = append(script, m.push(repo, c)...)
	}
	return append(script, request{kind: putManifest, repo: repo, artifact: a, tags: m.someTags()})
}

// everything returns the requests that read the whole state at the end of a run.
func (m *model) everything() (all []request) {
	for _, repo := range m.repos {
		for _, a := range m.pushed {
			all = append(all, request{kind: pull, repo: repo, artifact: a})
			if a.subject != nil {
				all = append(all, request{kind: listReferrers, repo: repo, artifact: a.subject})
			}
		}
		for _, t := range m.tags {
			all = append(all, request{kind: pullTag, repo: repo, tags: []string{t}})
		}
		for _, l := range m.layers {
			all = append(all, request{kind: getBlob, repo: repo, layer: l})
		}
		all = append(all, request{kind: listTags, repo: repo})
	}
	for _, s := range m.sessions {
		all = append(all, m.part(s, askUpload, 0, 0))
	}
	return append(all, request{kind: listCatalog})
}

// refused reports whether err is a definite rejection, so that the request had no effect.
func refused(err error) bool {
	var (
		missing *images.MissingError
		offset  *images.OffsetError
		used    *images.InUseError
		failed  *quorum.Error
	)
	if errors.As(err, &failed) { // the request's writes may have been applied
		return false
	}
	for _, e := range []error{images.ErrNameUnknown, images.ErrBlobUnknown, images.ErrManifestUnknown, images.ErrTagUnknown, images.ErrUploadUnknown, images.ErrPrecondition, images.ErrTooLate, images.ErrNotDeleted, images.ErrBeingDeleted, db.ErrDenied, gc.ErrPushInProgress} {
		if errors.Is(err, e) {
			return true
		}
	}
	return errors.As(err, &missing) || errors.As(err, &offset) || errors.As(err, &used)
}

func doPutBlob(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	_, err := s.PutBlob(ctx, c.repo, bytes.NewReader(c.layer.bytes), c.layer.digest, "")
	return nil, err
}

func doMount(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	_, err := s.Mount(ctx, c.repo, c.from, c.layer.digest, "")
	return nil, err
}

// readAll returns a blob's content, or nil without an error if the blob does not exist.
func readAll(ctx context.Context, s *images.Store, repo string, d digest.Digest) ([]byte, error) {
	b, err := s.Blob(ctx, repo, d)
	if errors.Is(err, images.ErrBlobUnknown) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r := b.Reader(ctx, 0, -1)
	content, err := io.ReadAll(r)
	return content, errors.Join(err, r.Close())
}

func doGetBlob(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return readAll(ctx, s, c.repo, c.layer.digest)
}

func doDeleteBlob(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return nil, s.DeleteBlob(ctx, c.repo, c.layer.digest)
}

func doPutManifest(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	_, err := s.PutManifest(ctx, c.repo, images.PutManifest{Content: c.artifact.bytes, Tags: slices.Clone(c.tags)})
	return nil, err
}

// pulled is the result of a pull.
type pulled struct {
	artifact *artifact // nil if the manifest was not found
	lacks    string    // a reference that was missing, although the manifest existed throughout
	wrong    string
}

// doPull reads a manifest and everything it references.
func doPull(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	got, err := s.Manifest(ctx, c.repo, c.artifact.digest)
	return pullRest(ctx, s, c.repo, got, err)
}

func doPullTag(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	got, err := s.Tagged(ctx, c.repo, c.tags[0])
	return pullRest(ctx, s, c.repo, got, err)
}

func pullRest(ctx context.Context, s *images.Store, repo string, got *db.Manifest, err error) (p pulled, _ error) {
	if errors.Is(err, images.ErrManifestUnknown) {
		return p, nil
	}
	if err != nil {
		return p, err
	}
	i := artifactOf(got.Digest)
	if i < 0 || !bytes.Equal(got.Content, allArtifacts[i].bytes) {
		p.wrong = "a manifest that was never pushed"
		return p, nil
	}
	p.artifact = allArtifacts[i]
	for _, c := range p.artifact.children {
		_, err := s.Manifest(ctx, repo, c.digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			p.lacks = c.name
		} else if err != nil {
			return p, err
		}
	}
	for _, l := range p.artifact.layers {
		b, err := readAll(ctx, s, repo, l.digest)
		switch {
		case err != nil:
			return p, fmt.Errorf("read %s: %w", l.name, err)
		case b == nil:
			p.lacks = l.name
		case !bytes.Equal(b, l.bytes):
			p.wrong = "other bytes in " + l.name
		}
	}
	if p.lacks != "" {
		_, err := s.Manifest(ctx, repo, got.Digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			p.lacks = ""
		} else if err != nil {
			return p, err
		}
	}
	return p, nil
}

func doDeleteManifest(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return nil, imagestest.DeleteManifest(ctx, s, c.repo, c.artifact.digest, "")
}

func doDeleteTag(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return nil, imagestest.DeleteTag(ctx, s, c.repo, c.tags[0], "")
}

func doListTags(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	tags, _, err := s.Tags(ctx, c.repo, "", 100)
	if errors.Is(err, images.ErrNameUnknown) {
		err = nil
	}
	return tags, err
}

func doListReferrers(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	found, _, err := s.Referrers(ctx, c.repo, c.artifact.digest, "", "", 100)
	var digests []digest.Digest
	for _, x := range found {
		digests = append(digests, x.Digest)
	}
	return digests, err
}

func doListCatalog(ctx context.Context, _ *model, s *images.Store, _ *store.Records, _ *call) (any, error) {
	repos, _, err := s.Repositories(ctx, "", 100)
	return repos, err
}

func doAppend(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return s.Append(ctx, c.repo, c.session.id, c.at, "", bytes.NewReader(c.layer.bytes[c.at:c.to]))
}

func doAskUpload(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return s.Upload(ctx, c.repo, c.session.id)
}

func doFinish(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	_, err := s.Finish(ctx, c.repo, c.session.id, c.at, bytes.NewReader(c.layer.bytes[c.at:c.to]), c.layer.digest, "")
	return nil, err
}

func doCancel(ctx context.Context, _ *model, s *images.Store, _ *store.Records, c *call) (any, error) {
	return nil, s.CancelUpload(ctx, c.repo, c.session.id)
}

func doEmptyTrash(ctx context.Context, _ *model, _ *images.Store, fs *store.Records, _ *call) (any, error) {
	return fs.EmptyTrash(ctx)
}

type reviewKey struct{}

// reviewing reports whether ctx belongs to garbage collection.
func reviewing(ctx context.Context) bool { return ctx.Value(reviewKey{}) != nil }

func doReview(ctx context.Context, _ *model, s *images.Store, _ *store.Records, _ *call) (any, error) {
	return gc.New(s, gc.Options{}).Run(context.WithValue(ctx, reviewKey{}, true), gc.RunOptions{})
}
