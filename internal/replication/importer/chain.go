package importer

import (
	"context"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// chain tracks which exports the target has already imported. An incremental export lists all
// images, but omits the blobs that earlier exports contain. The target can lack an omitted blob for
// two reasons: it has missed an export, which is an error, or the image was deleted from it on
// purpose. The import uses chain to tell these cases apart.
type chain struct {
	// imported holds, for each repository, the time of the newest export that was imported without
	// a problem.
	imported map[string]time.Time
	moment   time.Time // the time of this export; zero if the source is not an export
	// newTags holds the tags that were set in the source after their repository's newest imported
	// export was made. The keys are REPOSITORY:TAG.
	newTags map[string]bool
}

// read loads from the target, for each repository, the time of the newest export that was imported.
func (c *chain) read(ctx context.Context, target *images.Store) error {
	c.imported, c.newTags = make(map[string]time.Time), make(map[string]bool)
	return transfer.RetryStorage(ctx, func() error {
		list, err := target.Records().List(ctx, db.ImportedList)
		if err != nil {
			return err
		}
		for e := range list.All() {
			c.imported[e.Name] = time.Unix(0, int64(e.Size))
		}
		return nil
	})
}

// add processes one line of the export's state file. It records the time of the export in c.moment,
// and adds a tag to c.newTags if the tag is newer than all exports imported so far.
func (c *chain) add(l statefile.Line) {
	if l.Moment != nil {
		c.moment = *l.Moment
	}
	if t := l.Tag; t != nil && len(t.States) > 0 {
		if imported, ok := c.imported[t.Repository]; ok && t.States[0].Set.After(imported) {
			c.newTags[t.Repository+":"+t.Name] = true
		}
	}
}

// wasImported reports whether earlier imports have already copied all blobs of the image d to the
// target. That is the case if every blob meets two conditions:
//
//   - This export omits the blob, because an earlier export contains it.
//   - That earlier export is no newer than the newest export imported into this repository.
func (r *repositoryImport) wasImported(ctx context.Context, d digest.Digest, mediaType string) bool {
	imported, visited := r.chain.imported[r.name], map[digest.Digest]bool{d: true}
	source, isFiles := r.source.(Source)
	for queue := []images.Reference{{Digest: d, MediaType: mediaType}}; isFiles && len(queue) > 0; queue = queue[1:] {
		content, _, err := fileContent{Source: source}.Manifest(ctx, r.name, queue[0].Digest, db.DefaultMaxManifest)
		if err != nil {
			return false
		}
		_, references, err := r.target.References(content, queue[0].MediaType)
		if err != nil {
			return false
		}
		for _, ref := range references {
			blob, omitted := r.omitted[ref.Digest]
			switch {
			case ref.Digest.Validate() != nil:
				return false
			case ref.Manifest && !visited[ref.Digest]:
				queue, visited[ref.Digest] = append(queue, ref), true
			case ref.Manifest, ref.Optional:
			case !omitted || blob.Moment.After(imported):
				return false
			}
		}
	}
	return isFiles
}

// recordExport records the time of this export as the repository's newest imported export, if the
// repository was imported without problems.
func (r *repositoryImport) recordExport(ctx context.Context) error {
	if r.failed.Load() || r.opt.DryRun || r.opt.NoTags || !r.chain.moment.After(r.chain.imported[r.name]) {
		return nil
	}
	records := r.target.Records()
	e := format.Add(r.name, records.Now())
	e.Size = uint64(r.chain.moment.UnixNano())
	return transfer.RetryStorage(ctx, func() error { return records.Append(ctx, db.ImportedList, e) })
}

// explainOmitted returns an error that tells the user to look for a missing blob in the export e.
func explainOmitted(e statefile.Export) error {
	return fmt.Errorf("%w, because it is in the earlier export %s of %s; import that export with --no-tags, and then this one again", transfer.ErrOmitted, e.File, e.Moment.Format(time.RFC3339))
}
