package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/purge"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// BlockedPurgeReport is what "purge --blocked" reports in JSON.
type BlockedPurgeReport struct {
	DryRun   bool          `json:"dry_run"`
	Block    digest.Digest `json:"block"`
	Complete bool          `json:"complete"`
	// Images lists the covered manifests and their indexes, which were purged unless Obstacles or
	// Remaining has entries.
	Images      []purge.Image   `json:"images"`
	Attachments []purge.Image   `json:"attachments,omitempty"` // the manifests that were purged with them
	Spared      []purge.Image   `json:"spared,omitempty"`      // the other entries of the purged indexes
	Layers      []digest.Digest `json:"layers,omitempty"`      // the blocked layers, with their copies
	Gone        []digest.Digest `json:"gone,omitempty"`        // the blobs whose content was removed
	Bytes       int64           `json:"bytes"`                 // the total size of the blobs in Gone
	// Obstacles lists the immutable tags and running images. If there are any, nothing was removed.
	Obstacles []gc.Remaining `json:"obstacles,omitempty"`
	// Remaining lists the covered manifests and layers that are still stored.
	Remaining []gc.Remaining `json:"remaining,omitempty"`
	Problems  []string       `json:"problems,omitempty"` // why the search may have missed something
	// The following fields are like those of PurgeReport.
	DistributionFiles []string              `json:"distribution_files,omitempty"`
	Uploads           []gc.UnfinishedUpload `json:"uploads,omitempty"`
	Bucket            *bucket.Purged        `json:"bucket,omitempty"`
}

// blockedPurge is one run of "purge --blocked".
type blockedPurge struct {
	*bucketTool
	scope  purgeScope
	result BlockedPurgeReport
}

func purgeBlocked(cmd *cobra.Command, flags *local.Flags, report *cli.ReportFlags, name string, scope purgeScope, consent cli.Consent) error {
	if _, err := blockadmin.ParseName(name); err != nil {
		return target.AsProblem(err)
	}
	settings, err := flags.LoadFor(report)
	if err != nil {
		return err
	}
	return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
		p := &blockedPurge{bucketTool: &bucketTool{cmd, settings, s, store, report}, scope: scope}
		p.result = BlockedPurgeReport{DryRun: consent.IsPreview(), Images: []purge.Image{}}
		opt, err := purgeOptions(p.bucketTool, scope)
		if err != nil {
			return err
		}
		plan, err := p.plan(name)
		if err != nil {
			return target.AsProblem(err)
		}
		err = p.run(plan, opt)
		p.result.Complete = err == nil
		return errors.Join(yieldToConsent(err, consent), report.Write(cmd.OutOrStdout(), p.result))
	})
}

func (p *blockedPurge) plan(name string) (*blockadmin.PurgePlan, error) {
	ctx := p.cmd.Context()
	show := cli.StartProgress(p.cmd, p.report.Quiet)
	defer show.End()
	o := blockadmin.Operator{Images: operators.Images(p.settings, p.store, nil, nil), Search: search.New(p.store, search.Options{Wait: 24 * time.Hour})}
	defer o.Search.Close()
	block, err := o.FindBlock(ctx, name)
	if err != nil {
		return nil, err
	}
	if !p.result.DryRun && !p.isAlone() { // Until then, a server may accept the content again.
		show.Update(cli.Stage{Name: "waiting for the block to take effect"})
		select {
		case <-time.After(images.BlockDelay - max(0, p.store.Now().Sub(block.Since))):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	show.Update(cli.Stage{Name: "searching"})
	return o.PlanPurge(ctx, block, p.scope.builtOn)
}

func (p *blockedPurge) run(plan *blockadmin.PurgePlan, opt purge.Options) error {
	r := &p.result
	r.Block = plan.Block.Named()
	r.Layers = plan.Block.Layers()
	r.Problems = plan.Problems
	if opt.Backup != nil {
		r.Problems = slices.Concat(plan.Problems, plan.BucketProblems)
	}
	p.printPlan(plan)
	done, err := p.remove(plan, opt)
	r.Obstacles = done.Registry.Obstacles
	r.Remaining = slices.Concat(plan.Kept, done.Registry.Remaining)
	r.Gone = done.Registry.Gone
	r.Bytes = done.Registry.Bytes
	r.Bucket = done.Bucket
	switch {
	case errors.Is(err, purge.ErrNotStarted):
		return cli.ProblemsError{Err: fmt.Errorf("%w, or omit --backups", err)}
	case len(r.Obstacles) > 0:
		return p.explainObstacles()
	case errors.Is(err, bucket.ErrVersionsUnknown), errors.Is(err, gc.ErrPushInProgress):
		err = cli.ProblemsError{Err: err}
	case err != nil:
		return fmt.Errorf("%w; repeating the command finishes the purge", err)
	}
	p.printRemoved(done.Registry)
	if done.Bucket != nil {
		printBucketPurged(p.bucketTool, done.Bucket, r.DryRun)
	}
	noteEvicted(p.bucketTool, done.Registry.Evicted, r.DryRun)
	return errors.Join(err, p.findLeftovers(done.Registry))
}

// remove runs the purge, and records each erased manifest in the audit log.
func (p *blockedPurge) remove(plan *blockadmin.PurgePlan, opt purge.Options) (done purge.BlockedResult, err error) {
	audit := func(string, images.ImageRef, error) {}
	if !p.result.DryRun {
		if audit, err = local.ImageAuditor(p.settings); err != nil {
			return done, err
		}
	}
	isPlanned := make(map[db.Object]bool)
	for _, image := range plan.Images {
		isPlanned[db.Object{Repository: image.Repository, Digest: image.Digest}] = true
	}
	show := cli.StartProgress(p.cmd, p.report.Quiet)
	defer show.End()
	stage := cli.Stage{Name: "purging", Total: int64(len(plan.Images)), Unit: "images"}
	show.Update(stage)
	sync := opt.Sync
	opt.Sync = func(ctx context.Context) error {
		show.End() // The backup shows its own progress.
		return sync(ctx)
	}
	request := purge.Blocked{Plan: plan, IncludeRunning: p.scope.includeRunning, DryRun: p.result.DryRun, Erased: func(m db.Object) {
		audit(access.ActionPurge, images.ImageRef{Repository: m.Repository, Digest: m.Digest}, nil)
		if isPlanned[m] {
			stage.Done++
			show.Update(stage)
		} else {
			p.result.Attachments = append(p.result.Attachments, purge.Image{Repository: m.Repository, Digest: m.Digest})
		}
	}}
	done, err = purge.RunBlocked(p.cmd.Context(), p.store, request, opt)
	if len(done.Registry.Obstacles) == 0 {
		audit(access.ActionPurge+" --blocked", images.ImageRef{Digest: p.result.Block}, err)
	}
	return done, err
}

func (p *blockedPurge) printPlan(plan *blockadmin.PurgePlan) {
	fmt.Fprintf(p.text(), "the purge of %s covers %s and %s\n", p.result.Block, cli.Plural(len(plan.Images), "stored image"), cli.Plural(len(p.result.Layers), "blocked layer"))
	for _, image := range plan.Images {
		p.result.Images = append(p.result.Images, purge.Image{Repository: image.Repository, Digest: image.Digest, Tags: image.Tags, Deleted: image.Deleted})
		line := "  " + image.Repository + "@" + cli.ShortDigest(image.Digest)
		if len(image.Tags) > 0 {
			line += "  tagged " + strings.Join(image.Tags, ", ")
		}
		if image.Deleted {
			line += "  deleted"
		}
		fmt.Fprintln(p.text(), line)
	}
}

func (p *blockedPurge) explainObstacles() error {
	for _, o := range p.result.Obstacles {
		fmt.Fprintln(p.text(), "in the way:", o.Reason)
	}
	return cli.ProblemsError{Err: fmt.Errorf("nothing was removed, because of %s; except the immutable tags from their rules, and redeploy the running images or add --include-running",
		cli.Plural(len(p.result.Obstacles), "obstacle"))}
}

func (p *blockedPurge) printRemoved(done gc.PurgedBlock) {
	verb := "purged"
	if p.result.DryRun {
		verb = "would purge"
	}
	for _, m := range p.result.Attachments {
		fmt.Fprintln(p.text(), verb, "attachment", m)
	}
	for _, m := range done.Spared {
		spared := purge.Image{Repository: m.Repository, Digest: m.Digest}
		p.result.Spared = append(p.result.Spared, spared)
		fmt.Fprintln(p.text(), spared, "is not covered, and stays without its index")
	}
	fmt.Fprintf(p.text(), "%s %s and %s (%s)\n", verb, cli.Plural(len(p.result.Images), "image"), cli.Plural(len(done.Gone), "blob"), cli.Size(done.Bytes))
	fmt.Fprintln(p.text(), "exports, followers, and the hosts that have pulled an image keep their copies; on each follower, repeat the block and the purge")
	printBytesOnDisk(p.bucketTool)
}

// findLeftovers prints what the purge has not removed. It fails with errStaysReadable unless all
// covered content is gone.
func (p *blockedPurge) findLeftovers(done gc.PurgedBlock) error {
	r := &p.result
	r.Uploads = findUploads(p.bucketTool, func(string) bool { return true })
	if volume := local.ReplacedVolume(p.settings); volume != nil {
		var err error
		if r.DistributionFiles, err = p.distributionFiles(volume, done); err != nil {
			return err
		}
	}
	var reasons []error
	if places := printRemaining(p.bucketTool, r.Remaining, r.DistributionFiles); len(places) > 0 {
		reasons = append(reasons, staysReadable("in "+firstOf(places)+"; remove the causes that are named, and repeat the command"))
	}
	for _, problem := range r.Problems {
		reasons = append(reasons, staysReadable("if the search has missed it: "+problem))
	}
	if done.UnfinishedPush {
		reasons = append(reasons, errUnfinishedPush)
	}
	switch s, err := p.status(); {
	case r.Bucket != nil && r.Bucket.Versioned:
		reasons = append(reasons, errVersionsStay)
	case r.Bucket != nil, errors.Is(err, errNoBucket):
	case err != nil:
		return err
	default:
		reasons = append(reasons, staysReadable("in "+s.URL+" until its snapshots expire; repeat the command with --backups"))
	}
	return errors.Join(reasons...)
}

// distributionFiles returns the files with purged content, except for the blobs that other images
// keep in the registry.
func (p *blockedPurge) distributionFiles(volume *compat.Volume, done gc.PurgedBlock) ([]string, error) {
	var purged []digest.Digest
	for _, d := range distinct.Sorted(done.Content) {
		isKept, err := p.store.KnowsBlob(p.cmd.Context(), d)
		if err != nil {
			return nil, err
		}
		if !isKept || slices.Contains(done.Gone, d) {
			purged = append(purged, d)
		}
	}
	return volume.FilesOf(purged)
}
