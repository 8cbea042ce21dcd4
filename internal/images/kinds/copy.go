package kinds

import (
	"context"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// This file has the codecs for records and lists that can be copied as they are.

// suffixes is a function that helps to list the names of a kind's records or lists. Each name is a
// prefix from Kind.Keys followed by a suffix, such as a source's name. The function returns all
// of the suffixes.
type suffixes func(ctx context.Context, from Source) ([]string, error)

// once is the suffixes function for a kind whose Keys are already complete names. It returns a
// single empty suffix.
func once(context.Context, Source) ([]string, error) { return []string{""}, nil }

// perSource is the suffixes function for a kind that has one record or list per source registry. It
// returns the names of the registries that this registry follows or once followed.
func perSource(ctx context.Context, from Source) (sources []string, err error) {
	err = eachFollowed(ctx, from, func(f *statefile.Followed) error {
		sources = append(sources, f.Source)
		return nil
	})
	slices.Sort(sources)
	return slices.Compact(sources), err
}

// readBatch is the number of records or lists that are read with one request.
const readBatch = 256

// eachName calls f with the names of a kind's records or lists, in batches.
func eachName(ctx context.Context, k *Kind, from Source, of suffixes, f func(names []string) error) error {
	all, err := of(ctx, from)
	if err != nil {
		return err
	}
	var names []string
	for _, prefix := range k.Keys {
		for _, suffix := range all {
			names = append(names, prefix+suffix)
		}
	}
	for batch := range slices.Chunk(names, readBatch) {
		if err := f(batch); err != nil {
			return err
		}
	}
	return nil
}

// eachEntry calls f for each entry of a kind's lists.
func eachEntry(ctx context.Context, k *Kind, from Source, of suffixes, f func(list string, e format.ListEntry) error) error {
	return eachName(ctx, k, from, of, func(names []string) error {
		lists, err := from.DB().Records().ListAll(ctx, names...)
		if err != nil {
			return err
		}
		for i, list := range lists {
			for e := range list.All() {
				if err := f(names[i], e); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// copyLists returns a codec that saves and restores the entries of lists unchanged, including their
// timestamps.
func copyLists(of suffixes) Codec {
	return Codec{
		Save: func(ctx context.Context, k *Kind, from Source, add func(Fact) error) error {
			return eachEntry(ctx, k, from, of, func(list string, e format.ListEntry) error { return add(entryFact(list, e)) })
		},
		Load: loadEntry,
	}
}

// copyRepositoryLists is like copyLists for one list of digests in each repository.
func copyRepositoryLists(list func(repository string) string) Codec {
	line := func(_ context.Context, _ *images.Store, repository string, e format.ListEntry) (statefile.Line, error) {
		return entryFact(list(repository), e).Line, nil
	}
	return Codec{PerRepository: &RepositoryLists{List: list, Line: line, LineSize: 128}, Load: loadEntry}
}

func loadEntry(ctx context.Context, k *Kind, to Target, l *statefile.Line) error {
	if l.Entry == nil || !k.has(l.Entry.List) {
		return ErrInvalid
	}
	e := format.Add(string(l.Entry.Name), to.Timestamp(l.Entry.Timestamp))
	e.Size = l.Entry.Size
	e.Value = l.Entry.Value
	return to.AddEntry(ctx, l.Entry.List, e)
}

func entryFact(list string, e format.ListEntry) Fact {
	entry := &statefile.Entry{List: list, Name: []byte(e.Name), Timestamp: e.Timestamp, Size: e.Size, Value: e.Value}
	return Fact{Key: list + " " + e.Name, Line: statefile.Line{Entry: entry}}
}

// copyRecords returns a codec that saves and restores small records: their inline content and their
// modification time.
func copyRecords(of suffixes) Codec {
	return Codec{
		Save: func(ctx context.Context, k *Kind, from Source, add func(Fact) error) error {
			return eachName(ctx, k, from, of, func(names []string) error {
				records, err := from.DB().Records().ReadAll(ctx, names...)
				if err != nil {
					return err
				}
				for _, rec := range slices.DeleteFunc(records, func(rec *format.Record) bool { return !db.Visible(rec) }) {
					record := &statefile.Record{Name: rec.Name, Mtime: rec.Mtime, Content: rec.Inline}
					if err := add(Fact{Key: rec.Name, Line: statefile.Line{Record: record}}); err != nil {
						return err
					}
				}
				return nil
			})
		},
		Load: func(ctx context.Context, k *Kind, to Target, l *statefile.Line) error {
			if l.Record == nil || !k.has(l.Record.Name) || len(l.Record.Content) > format.InlineLimit {
				return ErrInvalid
			}
			ts := to.Timestamp(l.Record.Mtime)
			return to.AddRecord(ctx, &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: l.Record.Name, Inline: l.Record.Content})
		},
	}
}
