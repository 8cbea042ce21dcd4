package kinds

import (
	"context"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file has the codecs for the kinds of records that a backup stores as separate lines, rather
// than with a manifest or a tag.

var purgeCodec = Codec{
	Save: func(ctx context.Context, _ *Kind, from Source, add func(Fact) error) error {
		return from.EachPurge(ctx, from.OnDamagedPurge, func(m images.PurgeMarker) error {
			return add(Fact{Key: m.Repository + "@" + string(m.Digest), Line: statefile.Line{Purged: &m}})
		})
	},
	Load: func(ctx context.Context, _ *Kind, to Target, l *statefile.Line) error {
		if l.Purged == nil {
			return ErrInvalid
		}
		return to.AddPurge(ctx, *l.Purged)
	},
}

var blockCodec = Codec{
	Save: func(ctx context.Context, _ *Kind, from Source, add func(Fact) error) error {
		blocks, err := from.Blocks(ctx)
		if err != nil {
			return err
		}
		for _, b := range blocks {
			if err := add(Fact{Key: b.Image, Line: statefile.Line{Blocked: (*statefile.Block)(&b)}}); err != nil {
				return err
			}
		}
		return nil
	},
	Load: func(ctx context.Context, _ *Kind, to Target, l *statefile.Line) error {
		if l.Blocked == nil || images.CheckRepository(l.Blocked.Repository()) != nil {
			return ErrInvalid
		}
		return to.Store().RestoreBlock(ctx, denylist.Entry(*l.Blocked))
	},
}

var tokenCodec = Codec{
	Save: func(ctx context.Context, _ *Kind, from Source, add func(Fact) error) error {
		if from.Tokens == nil {
			return nil
		}
		return from.Tokens(ctx, func(stored []byte) error { return add(Fact{Key: string(stored), Line: statefile.Line{Token: stored}}) })
	},
	Load: func(ctx context.Context, _ *Kind, to Target, l *statefile.Line) error {
		if l.Token == nil {
			return ErrInvalid
		}
		return to.Token(ctx, l.Token)
	},
}

var followedCodec = Codec{
	Save: func(ctx context.Context, _ *Kind, from Source, add func(Fact) error) error {
		return eachFollowed(ctx, from, func(f *statefile.Followed) error {
			return add(Fact{Key: f.Repository, Line: statefile.Line{Followed: f}})
		})
	},
	Load: func(ctx context.Context, _ *Kind, to Target, l *statefile.Line) error {
		f, store := l.Followed, to.Store()
		if f == nil || images.CheckRepository(f.Repository) != nil {
			return ErrInvalid
		}
		o, err := store.Owner(ctx, f.Repository)
		if err != nil {
			return err
		}
		o.Source = f.Source
		o.URL = f.URL
		o.Repository = f.SourceRepository
		o.Via = f.Via
		o.Promoted = f.Promoted
		o.Since = f.Since
		if f.Since.IsZero() {
			o.Since = store.Now()
		}
		if _, err := store.Recheck(ctx, f.Repository); err != nil {
			return err
		}
		return store.SetOwner(ctx, f.Repository, o)
	},
}

// eachFollowed calls f for each repository that follows, or once followed, another registry.
func eachFollowed(ctx context.Context, from Source, f func(*statefile.Followed) error) error {
	followed, err := from.DB().Records().List(ctx, db.FollowedList)
	if err != nil {
		return err
	}
	for e := range followed.All() {
		o, err := from.Owner(ctx, e.Name)
		if err == nil && o.Source != "" {
			err = f(&statefile.Followed{
				Repository: e.Name, Source: o.Source, URL: o.URL, SourceRepository: o.Repository, Via: o.Via, Promoted: o.Promoted, Since: o.Since,
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findingCodec saves and loads the results of vulnerability scans. A result can be large, so the
// codec reads it only when the backup has to upload it. To detect which results have changed, the
// codec reads just each repository's list of scans (db.ScansList).
var findingCodec = Codec{
	PerRepository: &RepositoryLists{List: db.ScansList, Line: findingsLine, LineSize: 8 << 10},
	Load: func(ctx context.Context, _ *Kind, to Target, l *statefile.Line) error {
		if l.Scan == nil {
			return ErrInvalid
		}
		return scans.Load(ctx, to.Loader, l.Scan)
	},
}

func findingsLine(ctx context.Context, from *images.Store, repository string, e format.ListEntry) (statefile.Line, error) {
	saved, err := scans.New(from).Save(ctx, repository, e)
	if err != nil {
		return statefile.Line{}, err
	}
	limitFindings(saved)
	return statefile.Line{Scan: saved}, nil
}

// maxFindingsText limits the total size in bytes of the text in one scan's findings. Even if JSON
// escapes every character, the scan's line in the backup then stays below the 32 MiB that a restore
// accepts.
const maxFindingsText = 4 << 20

// limitFindings drops the least severe findings of a scan if its text exceeds maxFindingsText.
func limitFindings(saved *scans.Saved) {
	size := 0
	for i, f := range saved.Findings {
		size += len(strings.Join(f.Names(), `","`)) + len(f.Package) + len(f.Version) + len(f.Fix)
		if size > maxFindingsText {
			saved.Findings = saved.Findings[:i]
			return
		}
	}
}
