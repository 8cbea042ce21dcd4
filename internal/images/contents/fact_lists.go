package contents

import (
	"context"
	"hash/crc32"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// factList holds one repository's list of facts, such as its pull times. There can be a fact for
// each image, so the table tracks runs of consecutive entries, in the list's own encoding.
type factList struct {
	revision uint64 // see store.Records.Revisions
	runs     []*fact
}

// runsPerPart is the average number of full runs in a part.
const runsPerPart = 16

// readLists returns the runs of all repositories. It reads only the lists that may have changed.
func (c *Table) readLists(ctx context.Context, k *kinds.Kind, repositories []string) (runs []*fact, _ error) {
	lists := make(map[string]factList)
	for batch := range slices.Chunk(repositories, batchSize) {
		if err := c.readListBatch(ctx, k, batch, lists); err != nil {
			return nil, err
		}
	}
	c.lists[k] = lists
	for _, repository := range repositories {
		runs = append(runs, lists[repository].runs...)
	}
	return runs, nil
}

func (c *Table) readListBatch(ctx context.Context, k *kinds.Kind, repositories []string, into map[string]factList) error {
	records := c.store.DB().Records()
	names := make([]string, len(repositories))
	for i, repository := range repositories {
		names[i] = k.PerRepository.List(repository)
	}
	// The revisions are read first, so that the next scan notices a concurrent change.
	revisions, err := records.Revisions(ctx, names...)
	if err != nil {
		return err
	}
	var changed []string
	var positions []int
	for i, repository := range repositories {
		if known := c.lists[k][repository]; known.revision != 0 && known.revision == revisions[i] {
			into[repository] = known
		} else {
			changed = append(changed, names[i])
			positions = append(positions, i)
		}
	}
	return records.EachList(ctx, changed, func(n int, list *store.List) error {
		i := positions[n]
		if list.Damaged() {
			revisions[i] = 0 // A disk can recover without a new revision.
		}
		if list.Len() > 0 {
			into[repositories[i]] = factList{revisions[i], c.cutRuns(k.PerRepository, repositories[i], list)}
		}
		return nil
	})
}

// cutRuns chooses the cut points by the entries' names, so that a change affects few runs.
func (c *Table) cutRuns(codec *kinds.RepositoryLists, repository string, list *store.List) (runs []*fact) {
	average := max(1, c.opt.PartSize*bytesPerEntry/runsPerPart/codec.LineSize)
	var log []byte
	var previousCut string
	count, left := 0, list.Len()
	for e := range list.All() {
		log = e.Append(log)
		count++
		left--
		isCut := crc32.ChecksumIEEE([]byte(e.Name))%uint32(average) == 0
		if !isCut && left > 0 && count < 4*average {
			continue
		}
		run := slices.Clone(log)
		runs = append(runs, &fact{
			sum: checksumOf(append(log, repository...)), place: c.placeOf(repository, previousCut), size: count * codec.LineSize,
			lines: func(ctx context.Context) ([]byte, error) { return c.runLines(ctx, codec, repository, run) },
		})
		previousCut = e.Name
		log = log[:0]
		count = 0
	}
	return runs
}

func (c *Table) runLines(ctx context.Context, codec *kinds.RepositoryLists, repository string, run []byte) (lines []byte, _ error) {
	var entries []format.ListEntry
	format.EachListEntry(run, func(e format.ListEntry, _ []byte) { entries = append(entries, e) })
	for _, e := range entries {
		line, err := codec.Line(ctx, c.store, repository, e)
		if err != nil {
			return nil, err
		}
		encoded, err := line.Encode()
		if err != nil {
			return nil, err
		}
		lines = append(lines, encoded...)
	}
	return lines, nil
}
