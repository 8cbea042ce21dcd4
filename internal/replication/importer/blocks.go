package importer

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// restoreBlocks restores a backup's blocks before its images, so that an interrupted import serves
// no blocked image. An import of named repositories leaves registry-wide ones to restoreBlocksOf.
func (im *Importer) restoreBlocks(ctx context.Context, blocks []denylist.Entry) error {
	isPartial := len(im.opt.Repositories) > 0
	if isPartial {
		im.sourceBlocks = denylist.New(blocks...)
	}
	for _, b := range blocks {
		isSelected := !isPartial || (!b.IsRegistryWide() && transfer.Within(b.Repository(), im.opt.Repositories))
		if !isSelected {
			continue
		}
		if err := im.restoreBlock(ctx, b); IsProblem(ctx, err) {
			im.problem(Problem{Reason: "cannot restore " + err.Error()})
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (im *Importer) restoreBlock(ctx context.Context, b denylist.Entry) error {
	return transfer.RetryStorage(ctx, func() error {
		isLacking, err := im.target.LacksBlock(ctx, b)
		if err != nil {
			return err
		}
		if !isLacking {
			return nil
		}
		if im.opt.DryRun {
			im.note(fmt.Sprintf("would add the block of %s", &b))
			return nil
		}
		if err := im.target.RestoreBlock(ctx, b); err != nil {
			return err
		}
		im.note(fmt.Sprintf("added the block of %s", &b))
		return nil
	})
}

// restoreBlocksOf restores the backup's blocks of a manifest, before the manifest is imported.
func (im *Importer) restoreBlocksOf(ctx context.Context, repository string, m *images.Manifest) error {
	var blocks []*denylist.Entry
	err := transfer.RetryStorage(ctx, func() (err error) {
		blocks, err = im.target.Judge(im.sourceBlocks).CoveringManifest(ctx, denylist.Place{Repository: repository}, m)
		return err
	})
	if err != nil {
		return err
	}
	for _, b := range blocks {
		if err := im.restoreBlock(ctx, *b); err != nil {
			return err
		}
	}
	return nil
}
