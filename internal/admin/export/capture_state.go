package export

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// end completes and closes the export's state file. It appends the blocked images and a final line
// with the export's totals. An export of all repositories also gets the tokens and the running
// images.
func (c *capture) end(ctx context.Context) error {
	var err error
	var gaps store.Gaps
	ctx = gaps.Tolerate(ctx)
	if c.opt.Tokens != nil && len(c.opt.Repositories) == 0 {
		err = errors.Join(c.tokens(ctx), c.teamEntries(ctx), c.lastUses(ctx))
	}
	if err == nil && len(c.opt.Repositories) == 0 {
		err = c.runningImages(ctx)
	}
	if err == nil {
		err = c.blocks(ctx)
	}
	for _, list := range gaps.Lists() {
		c.problem(images.DamagedList(list))
	}
	c.Exporter.mu.Lock()
	counts := c.report.ExportCounts
	c.Exporter.mu.Unlock()
	if err == nil {
		err = c.state.Write(statefile.Line{End: &counts})
	}
	return errors.Join(err, c.state.Close())
}

// tokens writes the tokens to the state file. It reads all of them first, so that a retry writes no
// token twice.
func (c *capture) tokens(ctx context.Context) error {
	var all [][]byte
	err := c.retry(ctx, func() error {
		all = nil
		return c.opt.Tokens(ctx, func(stored []byte) error { all = append(all, slices.Clone(stored)); return nil })
	})
	for _, stored := range all {
		if err == nil {
			err = c.state.Write(statefile.Line{Token: stored})
		}
	}
	return err
}

// teamEntries writes the immutability rules and the webhooks of teams to the state file.
func (c *capture) teamEntries(ctx context.Context) error {
	var all []teamlist.Saved
	err := c.retry(ctx, func() (err error) {
		all, err = teamlist.Save(ctx, c.store.Records())
		return err
	})
	for _, saved := range all {
		if err == nil {
			err = c.state.Write(statefile.Line{OfTeam: &saved})
		}
	}
	return err
}

// lastUses writes the days of last use of tokens and accounts to the state file. They decide
// nothing, so their damage is not a problem of the export.
func (c *capture) lastUses(ctx context.Context) error {
	ctx = store.IgnoreGaps(ctx)
	for _, name := range []string{db.TokenUsesList, db.AccountUsesList} {
		var list *store.List
		err := c.retry(ctx, func() (err error) {
			list, err = c.store.Records().SalvageList(ctx, name)
			return err
		})
		if err != nil {
			return err
		}
		for e := range list.All() {
			use := &statefile.Entry{List: name, Name: []byte(e.Name), Timestamp: e.Timestamp, Size: e.Size}
			if err := c.state.Write(statefile.Line{Entry: use}); err != nil {
				return err
			}
		}
	}
	return nil
}

// runningImages writes the list of running images to the state file.
func (c *capture) runningImages(ctx context.Context) error {
	var list *running.List
	err := c.retry(ctx, func() (err error) {
		list, err = running.Read(ctx, c.store)
		return err
	})
	for saved := range list.Save() {
		if err == nil {
			err = c.state.Write(statefile.Line{Running: &saved})
		}
	}
	return err
}

func (c *capture) noteBlockable(repository string, d digest.Digest) {
	if len(c.opt.Repositories) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blockable = append(c.blockable, images.ImageRef{Repository: repository, Digest: d})
}

// coveringBlocks returns the names of the entries that cover a manifest in c.blockable.
func (c *capture) coveringBlocks(ctx context.Context, list []denylist.Entry) (map[string]bool, error) {
	judge := c.store.Judge(denylist.New(list...))
	names := make(map[string]bool)
	for _, m := range c.blockable {
		entries, err := judge.Covering(ctx, denylist.Place{Repository: m.Repository}, m.Digest)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			names[e.Image] = true
		}
	}
	return names, nil
}

// blocks writes the blocks to the state file. An export of named repositories gets only their own.
func (c *capture) blocks(ctx context.Context) error {
	var list []denylist.Entry
	var isCovering map[string]bool
	err := c.retry(ctx, func() (err error) {
		list, err = c.store.Blocks(ctx)
		if err != nil {
			return err
		}
		isCovering, err = c.coveringBlocks(ctx, list)
		return err
	})
	for _, b := range list {
		isExported := transfer.Within(b.Repository(), c.opt.Repositories)
		if b.IsRegistryWide() && len(c.opt.Repositories) > 0 {
			isExported = isCovering[b.Image]
		}
		if err == nil && isExported {
			err = c.state.Write(statefile.Line{Blocked: (*statefile.Block)(&b)})
		}
	}
	return err
}
