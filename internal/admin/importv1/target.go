package importv1

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// Target is the storage that receives the images. Its registry may be running during an import.
type Target struct {
	// IncludePurged permits importing layers and configurations that were purged from the target
	// repository. By default, the import refuses them.
	IncludePurged bool

	store *images.Store
}

// NewTarget returns a Target that writes to a registry's image store.
func NewTarget(store *images.Store) *Target { return &Target{store: store} }

// by is the user name that an import records in the history of a tag.
const by = "import-v1"

// checkNotPurged returns images.ErrPurged if a blob must not return. Manifests need no check of
// their own, because the purge of a manifest also removes its configuration, which comes first.
func (t *Target) checkNotPurged(ctx context.Context, repo string, d digest.Digest) error {
	return t.store.Gate(permit.Actor{Way: permit.Import, Name: by, Consents: t.IncludePurged}).CheckPurgedBlob(ctx, repo, d)
}

// hasBlob reports whether a blob is in the target, in any repository.
func (t *Target) hasBlob(ctx context.Context, d digest.Digest) (bool, error) {
	repository, err := t.store.Holder(ctx, d)
	if err != nil {
		return false, fmt.Errorf("target: %w", err)
	}
	return repository != "", nil
}

// tagged returns the manifest that a tag points to, or "" if the tag does not exist.
func (t *Target) tagged(ctx context.Context, repo, tag string) (digest.Digest, error) {
	now, err := t.store.Tag(ctx, repo, tag)
	if errors.Is(err, images.ErrTagUnknown) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("target: %w", err)
	}
	return now.Digest, nil
}

// link adds an existing blob to a repository.
func (t *Target) link(ctx context.Context, repo string, d digest.Digest) error {
	_, err := t.store.Blob(ctx, repo, d)
	if errors.Is(err, images.ErrBlobUnknown) {
		if err = t.checkNotPurged(ctx, repo, d); err == nil {
			_, err = t.store.Mount(ctx, repo, "", d, by)
		}
	}
	if err != nil {
		return fmt.Errorf("target: blob %s could not be linked into %s: %w", d, repo, err)
	}
	return nil
}

// put stores a small blob.
func (t *Target) put(ctx context.Context, repo, mediaType string, content []byte) (ocispec.Descriptor, error) {
	desc := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	if err := t.checkNotPurged(ctx, repo, desc.Digest); err != nil {
		return desc, fmt.Errorf("target: %w", err)
	}
	if _, err := t.store.PutBlob(ctx, repo, bytes.NewReader(content), desc.Digest, by); err != nil {
		return desc, fmt.Errorf("target: %w", err)
	}
	return desc, nil
}

// load decodes the record that an earlier import saved under the given name into v, and reports
// whether there is such a record. A record that is not valid JSON counts as missing, so the import
// creates it again.
func (t *Target) load(ctx context.Context, name string, v any) (bool, error) {
	b, err := t.store.LoadToolState(ctx, name)
	if err != nil {
		return false, fmt.Errorf("target: %w", err)
	}
	return b != nil && json.Unmarshal(b, v) == nil, nil
}

func (t *Target) save(ctx context.Context, name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if err := t.store.SaveToolState(ctx, name, b); err != nil {
		return fmt.Errorf("target: %w", err)
	}
	return nil
}

// undoTimeout bounds the cancellation of an upload.
const undoTimeout = time.Minute

// smallBlob is the size in bytes up to which a blob is buffered in memory instead of being streamed
// to an upload. Most layers are smaller.
const smallBlob = 256 << 10

// upload writes a blob whose digest is known only at the end.
type upload struct {
	ctx    context.Context
	target *Target
	repo   string
	sum    hash.Hash
	size   int64
	begin  bytes.Buffer // the first bytes of the blob, buffered until the streaming upload starts
	id     string
	w      *io.PipeWriter
	ended  chan error
}

func (t *Target) newUpload(ctx context.Context, repo string) *upload {
	return &upload{ctx: ctx, target: t, repo: repo, sum: sha256.New()}
}

func (u *upload) Write(b []byte) (int, error) {
	u.sum.Write(b)
	u.size += int64(len(b))
	if u.w != nil {
		return u.w.Write(b)
	}
	u.begin.Write(b)
	if u.begin.Len() > smallBlob {
		u.start()
		_, err := u.w.Write(u.begin.Bytes())
		u.begin = bytes.Buffer{}
		if err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// start starts the upload in the background.
func (u *upload) start() {
	u.id, u.ended = images.NewUploadID(), make(chan error, 1)
	r, w := io.Pipe()
	u.w = w
	go func() {
		_, err := u.target.store.Append(u.ctx, u.repo, u.id, 0, "", r)
		r.CloseWithError(errors.Join(err, io.ErrClosedPipe))
		u.ended <- err
	}()
}

// commit finishes the blob and adds it to the repository.
func (u *upload) commit() (ocispec.Descriptor, error) {
	if u.w == nil {
		return u.target.put(u.ctx, u.repo, "", u.begin.Bytes())
	}
	desc := ocispec.Descriptor{Digest: digest.NewDigest(digest.SHA256, u.sum), Size: u.size}
	_ = u.w.Close()
	err := <-u.ended
	u.ended <- err
	if err == nil {
		err = u.target.checkNotPurged(u.ctx, u.repo, desc.Digest)
	}
	if err == nil {
		_, err = u.target.store.Finish(u.ctx, u.repo, u.id, u.size, nil, desc.Digest, by)
	}
	if err != nil {
		return desc, errors.Join(fmt.Errorf("target: %w", err), u.cancel())
	}
	return desc, nil
}

var errCancelled = errors.New("the upload was cancelled")

// cancel discards the blob.
func (u *upload) cancel() error {
	if u.w == nil {
		return nil
	}
	_ = u.w.CloseWithError(errCancelled)
	<-u.ended //nolint:errcheck // The background upload now fails with errCancelled.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), undoTimeout)
	defer cancel()
	if err := u.target.store.CancelUpload(ctx, u.repo, u.id); err != nil && !errors.Is(err, images.ErrUploadUnknown) {
		return fmt.Errorf("an abandoned upload could not be removed; the registry will remove it later: %w", err)
	}
	return nil
}
