package integrity

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// listsTogether is the number of lists that are read with one request.
const listsTogether = 32

// listFacts holds the facts about one list: the statements about its expected contents that were
// derived from the records.
type listFacts struct {
	key   []byte
	facts [][]byte
}

// checkAllLists checks each list against the facts (the expected contents) that the current pass
// over the records has gathered for it. It finishes all lists of one kind before it starts the next
// kind.
func (a *analysis) checkAllLists(ctx context.Context) error {
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(a.Parallel)
	last := byte(0)
	var part []listFacts
	start := func() {
		batch := part
		part = nil
		g.Go(func() error { return a.checkTogether(gctx, batch) })
	}
	for name, facts := range a.facts.byList() {
		if last != name[0] {
			if len(part) > 0 {
				start()
			}
			if err := g.Wait(); err != nil {
				return err
			}
			g, gctx = errgroup.WithContext(ctx)
			g.SetLimit(a.Parallel)
			last = name[0]
		}
		if gctx.Err() != nil {
			break
		}
		part = append(part, listFacts{name, facts})
		if len(part) == listsTogether {
			start()
		}
	}
	if len(part) > 0 {
		start()
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// checkTogether checks a batch of lists of the same kind. If they are back-reference lists, it
// first prefetches the first bytes of every list in one batched read.
func (a *analysis) checkTogether(ctx context.Context, batch []listFacts) error {
	var lists []string
	for _, p := range batch {
		switch kind, repository, d := parseListKey(p.key); kind {
		case keyBackrefs:
			lists = append(lists, db.BackrefList(repository, d))
		case keyLinks:
			lists = append(lists, db.BlobBackrefList(d))
		}
	}
	for i, start := range a.records.ReadStarts(ctx, lists...) {
		a.starts.Store(lists[i], start)
		// The check of a list may not consume its prefetched data, so free that data afterwards.
		defer a.starts.Delete(lists[i])
	}
	for _, p := range batch {
		switch err := a.checkFacts(ctx, p.key, p.facts); {
		case kv.IsRejected(err):
			a.skipList(err)
		case err != nil:
			return err
		}
		a.mu.Lock()
		a.checked += len(p.facts)
		if a.Progress != nil {
			a.Progress(a.checked, a.facts.all)
		}
		a.mu.Unlock()
	}
	return nil
}

// skipList reports a list that cannot be checked, because a server refuses to read the list or a
// record that it names.
func (a *analysis) skipList(cause error) {
	a.mu.Lock()
	a.incomplete = true
	a.mu.Unlock()
	a.report(check.Finding{Problem: "unchecked list", Detail: cause.Error(), Remedy: kv.RemedyRejected}, nil)
}

func (a *analysis) checkFacts(ctx context.Context, listKey []byte, facts [][]byte) error {
	var names, referrers [][]byte
	exists := ""
	for _, c := range facts {
		switch c[0] {
		case factExists:
			exists += string(c[1:])
		case factListed:
			names = append(names, c[1:])
		case factReferrer:
			referrers = append(referrers, c[1:])
		}
	}
	kind, repository, d := parseListKey(listKey)
	switch kind {
	case keyBackrefs:
		return a.checkBackrefs(ctx, repository, d, exists, names, referrers)
	case keyLinks:
		return a.checkLinks(ctx, d, exists != "", names)
	case keyCatalog:
		return a.checkCatalog(ctx, listKey, names)
	case keyLedger:
		return a.checkLedger(ctx, listKey, names)
	}
	return a.checkList(ctx, listKey, names)
}
