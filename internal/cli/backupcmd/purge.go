package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/purge"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/operators"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// PurgeReport is what "purge" reports in JSON.
type PurgeReport struct {
	DryRun    bool            `json:"dry_run"`
	Reference string          `json:"reference"`
	Complete  bool            `json:"complete"`
	Manifest  bool            `json:"manifest"` // whether the digest identifies a manifest
	Tags      []string        `json:"tags"`     // tags that were removed with the manifest
	Children  []digest.Digest `json:"children"` // the platforms that were purged with an index
	Blobs     []digest.Digest `json:"blobs"`    // blobs that were removed from the repository
	Gone      []digest.Digest `json:"gone"`     // the entries of Blobs whose content was also removed from the storage
	Bytes     int64           `json:"bytes"`    // the total size of the objects in Gone
	Shared    []sharedBlob    `json:"shared"`   // blobs that were kept, because other images or repositories use them
	// UnfinishedPush means that a push of the manifest had not ended, and may store it again.
	UnfinishedPush bool `json:"unfinished_push,omitempty"`
	// Attachments lists the signatures, attestations, and SBOMs that were purged with the image.
	Attachments []digest.Digest `json:"attachments,omitempty"`
	// Remaining lists the manifests and layers of the image that stay readable in the registry.
	Remaining []gc.Remaining `json:"remaining,omitempty"`
	// Layers names the other images that have each layer.
	Layers []purge.SharedLayer `json:"layers,omitempty"`
	// Broken lists deleted images that cannot be restored without the purged blob or platform.
	Broken []purge.Image `json:"broken,omitempty"`
	// Unsearched lists the repositories that may have further copies.
	Unsearched []string `json:"unsearched,omitempty"`
	// DistributionFiles lists the files of the replaced Distribution registry that hold the image.
	DistributionFiles []string `json:"distribution_files,omitempty"`
	// Uploads lists the repository's unfinished uploads, which may hold a copy of a layer.
	Uploads []gc.UnfinishedUpload `json:"uploads,omitempty"`
	// Evicted lists the blobs in Gone that had been evicted, so that their only copy was in the
	// bucket. The bucket keeps these copies unless --backups deletes them (see the field Bucket).
	Evicted []digest.Digest `json:"evicted,omitempty"`
	// Bucket describes what --backups has deleted from the bucket.
	Bucket *bucket.Purged `json:"bucket,omitempty"`
}

type sharedBlob struct {
	Digest digest.Digest `json:"digest"`
	User   string        `json:"user"` // one manifest of the repository, or one other repository
	// Repositories lists up to gc.MaxSharing other repositories that have the blob.
	Repositories []string `json:"repositories,omitempty"`
	More         bool     `json:"more,omitempty"` // further repositories may have the blob
}

// users lists everything that is known to keep the blob.
func (b sharedBlob) users() string {
	names := b.Repositories
	if !slices.Contains(names, b.User) {
		names = slices.Concat([]string{b.User}, names)
	}
	text := strings.Join(names, ", ")
	if b.More {
		text += ", and possibly by more repositories"
	}
	return text
}

const includePurgedUsage = "also import content that was purged from this registry"

// Purge returns the command "purge".
func Purge() *cobra.Command {
	var flags local.Flags
	var report cli.ReportFlags
	var consent cli.Consent
	var scope purgeScope
	var isBlock bool
	cmd := &cobra.Command{
		Use:   "purge REPOSITORY@DIGEST",
		Short: "Remove a manifest, a blob, or all that a block covers, permanently",
		Long: `Remove a manifest, a blob, or all that a block covers from all replicas, immediately and
permanently.

To erase a leaked secret or a malicious image, run "block add", and then give the block's
digest with --blocked. That removes the covered images in every repository, including
untagged and deleted ones, build caches, and attachments, and the blocked layers. If an
immutable tag or a running image is in the way, it names them all, and removes nothing.
It exits with status 1 while covered content stays in the registry or its bucket, so add
--backups if you have one. The block stays.

The purge of one manifest also removes its tags, each platform that no tag or other index
keeps, the attachments of these manifests, and their blobs. Layers that other live or deleted
images share are kept, and listed with up to ` + strconv.Itoa(purge.MaxImages) + ` of those images. To purge a part of an
existing image or index, remove that image or index first. The purge of a blob or a platform
names the deleted images that can no longer be restored.

While a layer stays readable in any repository, in the files of a replaced Distribution
registry, or with --backups as an old version in the bucket, the command names the place,
and exits with status 1. Purge it there, because "rm" keeps the layers, and repeat the
command. Repeating it also finishes an interrupted purge. --keep-shared accepts the layers
of other images, such as a base, but never a copy, an image that is built on the purged
one, a blocked layer, or a layer that only build caches have.

The registry's bucket keeps the blobs for bucket.history. --backups deletes them there
too, even if the registry no longer has them, and names the snapshots that lose images.
The manifest's own text stays in those snapshots until they expire. --backups is refused
while another copy of the registry writes to the bucket.

Exports and other registries keep their copies. "import" and a restore from the bucket
skip purged content, but an older export that is imported into a new registry brings it
back. A pull-through cache fetches it again, unless "mirror block" forbids that.

A purge cannot be undone. On Elliptics servers, every group must be reachable. Registries
can keep running, but running downloads of the blob fail. The bytes stay on disk until
"garbage-collect --now" compacts the data files.` + cli.ConsentHelp + cli.ExitHelp,
		Example: `  elliptics-registry purge --blocked sha256:5d41c0ffee12 --backups --yes
  elliptics-registry purge shop/app@sha256:e9ac4da38a3e --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			if isBlock {
				return purgeBlocked(cmd, &flags, &report, args[0], scope, consent)
			}
			want, err := target.ParseReference(args[0])
			if err != nil {
				return err
			}
			if want.Digest == "" {
				return cli.Usagef("%q names no digest; expected REPOSITORY@DIGEST", args[0])
			}
			settings, err := flags.LoadFor(&report)
			if err != nil {
				return err
			}
			want.Repository, _ = options.FullName(settings, want.Repository)
			return local.WithImages(cmd, settings, func(s *backend.Storage, store *images.Store) error {
				want.Digest, err = operators.Images(settings, store, nil, nil).ExpandDigest(cmd.Context(), want)
				if err != nil {
					return target.AsProblem(err)
				}
				request := gc.Purge{Repository: want.Repository, Digest: want.Digest, By: images.ByPurge, DryRun: consent.IsPreview()}
				local.WarnBeforeRemoval(cmd, store, want)
				tool := &bucketTool{cmd, settings, s, store, &report}
				return local.WithAudit(settings, consent.IsPreview(), local.AuditRecord(access.ActionPurge, want), func() error {
					return yieldToConsent(runPurge(tool, request, scope), consent)
				})
			})
		}),
	}
	flags.AddWithLookup(cmd)
	report.AddFlags(cmd, "print nothing")
	cmd.Flags().BoolVar(&scope.backups, "backups", false, "also delete the blobs from the registry's bucket")
	cmd.Flags().BoolVar(&scope.keepShared, "keep-shared", false, "succeed although other images, such as a base, keep some layers")
	cmd.Flags().BoolVar(&isBlock, "blocked", false, "take the digest of a block, and remove all that it covers, in every repository")
	cmd.Flags().BoolVar(&scope.builtOn, "built-on", false, "with --blocked, also remove the blocked images that are built on the image")
	cmd.Flags().BoolVar(&scope.includeRunning, "include-running", false, "with --blocked, also remove the images that an environment runs")
	consent.Attach(cmd, "remove it; this cannot be undone", "nothing was removed; to purge it, add --yes, which cannot be undone")
	return cmd
}

var (
	errStaysReadable  = errors.New("the content stays readable")
	errUnfinishedPush = staysReadable("if its unfinished push is still running, which may bring the image back; repeat the command in a minute")
	errVersionsStay   = staysReadable("because " + local.VersioningWarning + ", and repeat the command")
)

// yieldToConsent lets a preview without --dry-run fail for lack of --yes instead.
func yieldToConsent(err error, consent cli.Consent) error {
	if errors.Is(err, errStaysReadable) && !consent.Yes && !consent.IsDryRun() {
		return nil
	}
	return err
}

type purgeScope struct{ backups, keepShared, builtOn, includeRunning bool }

// purgeOptions finds mistakes in the bucket's settings before anything is removed.
func purgeOptions(t *bucketTool, scope purgeScope) (opt purge.Options, err error) {
	if !scope.backups {
		return opt, nil
	}
	opt.Sync = func(context.Context) error {
		_, err := t.sync(defaultSyncTimeout)
		return err
	}
	opt.Backup, err = t.backup()
	return opt, err
}

func runPurge(t *bucketTool, request gc.Purge, scope purgeScope) error {
	opt, err := purgeOptions(t, scope)
	if err != nil {
		return err
	}
	var report PurgeReport
	opt.Removed = func(done gc.Purged) {
		report = newPurgeReport(request, done)
		printPurged(t.text(), &report)
		if done.Manifest || len(done.Gone) > 0 {
			printBytesOnDisk(t)
		}
	}
	done, err := purge.Run(t.cmd.Context(), t.store, request, opt)
	if errors.Is(err, purge.ErrNotStarted) {
		return cli.ProblemsError{Err: fmt.Errorf("%w, or omit --backups", err)}
	}
	if errors.Is(err, bucket.ErrVersionsUnknown) {
		err = cli.ProblemsError{Err: err}
	}
	if done.Registry.Manifest || len(done.Registry.Blobs) > 0 {
		searchErr := findHolders(t, request, done.Registry, &report)
		err = errors.Join(err, searchErr, findLeftovers(t, request, &report, scope))
	} else if inUse, ok := errors.AsType[*images.InUseError](err); ok && inUse.Digest == request.Digest {
		err = errors.Join(err, findHolders(t, request, done.Registry, &report))
	}
	if report.UnfinishedPush {
		err = errors.Join(err, errUnfinishedPush)
	}
	if done.Bucket != nil && done.Bucket.Versioned {
		err = errors.Join(err, errVersionsStay)
	}
	report.Complete = err == nil
	report.Bucket = done.Bucket
	if done.Bucket == nil {
		hasPurged := err == nil || errors.Is(err, errStaysReadable)
		if s, failed := t.status(); hasPurged && failed == nil {
			fmt.Fprintf(t.text(), "%s keeps its copies until its snapshots expire; --backups deletes them now\n", s.URL)
		}
	} else if !errors.Is(err, purge.ErrBucketFailed) {
		printBucketPurged(t, done.Bucket, request.DryRun)
	}
	noteEvicted(t, report.Evicted, request.DryRun)
	return errors.Join(target.AsProblem(err), t.report.Write(t.cmd.OutOrStdout(), report))
}

func noteEvicted(t *bucketTool, evicted []digest.Digest, isDryRun bool) {
	if len(evicted) == 0 {
		return
	}
	fmt.Fprintln(t.text(), "a machine that has served a blob from the bucket removes it from its cache within a minute")
	if !isDryRun {
		local.RecountEvicted(t.cmd.Context(), t.store)
	}
}

func newPurgeReport(request gc.Purge, done gc.Purged) PurgeReport {
	report := PurgeReport{
		DryRun: request.DryRun, Reference: request.Repository + "@" + string(request.Digest),
		Manifest: done.Manifest, Tags: append([]string{}, done.Tags...), Bytes: done.Bytes, Evicted: done.Evicted, Shared: []sharedBlob{},
		Children: append([]digest.Digest{}, done.Children...), Blobs: append([]digest.Digest{}, done.Blobs...), Gone: append([]digest.Digest{}, done.Gone...),
		Attachments: done.Attachments, UnfinishedPush: done.UnfinishedPush, Remaining: done.Remaining,
	}
	for _, s := range done.Shared {
		report.Shared = append(report.Shared, sharedBlob(s))
	}
	return report
}

func staysReadable(how string) error {
	return cli.ProblemsError{Err: fmt.Errorf("%w %s", errStaysReadable, how)}
}

// findHolders adds the other images with a part of the content to a report, and prints them. It
// fails with errStaysReadable if the search is incomplete.
func findHolders(t *bucketTool, request gc.Purge, done gc.Purged, report *PurgeReport) error {
	h, err := purge.FindHolders(t.cmd.Context(), t.store, request, done)
	if err != nil {
		return err
	}
	report.Remaining = slices.Concat(report.Remaining, h.Remaining)
	report.Layers = h.Layers
	report.Broken = h.Broken
	report.Unsearched = h.Unsearched
	for _, layer := range h.Layers {
		fmt.Fprintf(t.text(), "%s stays in %s:\n", layer.Digest, cli.Plural(layer.Total, "image"))
		for _, image := range layer.Images {
			fmt.Fprintf(t.text(), "  %s\n", image)
		}
	}
	if len(h.Layers) > 0 && !h.HasBlockedLayer {
		fmt.Fprintln(t.text(), `to stop all downloads of a leaked file, run "block add IMAGE --file PATH" on an image that has it`)
	}
	for _, image := range h.Broken {
		fmt.Fprintf(t.text(), "%s cannot be restored without the purged content\n", image)
	}
	switch {
	case h.IsCatalogDamaged:
		return staysReadable(`if a repository that the damaged catalog has lost has a copy; run "repair", and repeat the command`)
	case len(h.Unsearched) > 0:
		return staysReadable("if there is a copy in " + firstOf(h.Unsearched) + `, which cannot be searched; see "status", and repeat the command`)
	}
	return nil
}

// firstOf names the first of some places, and counts the others.
func firstOf(places []string) string {
	if len(places) == 1 {
		return places[0]
	}
	return places[0] + " and " + cli.Plural(len(places)-1, "other place")
}

// findLeftovers adds the unfinished uploads and Distribution's files to a report, and prints them.
// It fails with errStaysReadable if a part of the image stays readable there, or in the registry.
func findLeftovers(t *bucketTool, request gc.Purge, report *PurgeReport, scope purgeScope) (err error) {
	report.Uploads = findUploads(t, func(repository string) bool { return repository == request.Repository })
	if volume := local.ReplacedVolume(t.settings); volume != nil {
		report.DistributionFiles, err = volume.FilesOf(report.ownContent(request.Digest))
		if err != nil {
			return err
		}
	}
	places := printRemaining(t, report.Remaining, report.DistributionFiles)
	switch {
	case len(places) > 0:
		return staysReadable("in " + firstOf(places) + "; purge it there, or delete the tag or file that is named as the cause, and repeat the command")
	case len(report.Layers) > 0 && !scope.keepShared:
		return staysReadable("in other images, which share " + cli.Plural(len(report.Layers), "layer") +
			"; purge those images too, or add --keep-shared if these layers hold nothing that must go")
	}
	return nil
}

// findUploads prints and returns the unfinished uploads of some repositories.
func findUploads(t *bucketTool, isSelected func(repository string) bool) []gc.UnfinishedUpload {
	uploads, err := gc.New(t.store, gc.Options{}).UnfinishedUploads(t.cmd.Context())
	if err != nil {
		cli.PrintWarning(t.cmd, "cannot list the unfinished uploads, which may hold a copy of a layer: "+err.Error())
	}
	uploads = slices.DeleteFunc(uploads, func(u gc.UnfinishedUpload) bool { return !isSelected(u.Repository) })
	for _, u := range uploads {
		fmt.Fprintf(t.text(), "the unfinished upload %s (%s) may hold a copy of a layer until %s; once it has been idle for 15 minutes, this removes it: %s\n",
			u.ID, cli.Size(u.Bytes), u.Expires.Format(time.RFC3339), target.SuggestLocal(t.cmd, "garbage-collect", "--now"))
	}
	return uploads
}

// printRemaining prints what stays readable in the registry and in Distribution's files, and
// returns these places.
func printRemaining(t *bucketTool, remaining []gc.Remaining, files []string) (places []string) {
	for _, r := range remaining {
		name := images.Name(r.Repository, "", r.Digest)
		fmt.Fprintf(t.text(), "%s stays readable: %s\n", name, r.Reason)
		places = append(places, name)
	}
	for _, file := range files {
		fmt.Fprintf(t.text(), "%s stays readable: it is a file of Distribution, which the registry never changes\n", file)
		places = append(places, file)
	}
	return places
}

// ownContent returns the purged manifests, and the purged blobs that no other image shares.
func (r *PurgeReport) ownContent(requested digest.Digest) []digest.Digest {
	blobs := slices.DeleteFunc(slices.Clone(r.Blobs), func(d digest.Digest) bool { return d == requested || r.isShared(d) })
	return slices.Concat([]digest.Digest{requested}, r.Children, r.Attachments, blobs)
}

func (r *PurgeReport) isShared(d digest.Digest) bool {
	return slices.ContainsFunc(r.Shared, func(s sharedBlob) bool { return s.Digest == d })
}

// printBytesOnDisk says which purged bytes stay on the disk, and how to remove them.
func printBytesOnDisk(t *bucketTool) {
	// The trash is emptied by whole hours.
	emptied := time.Now().Add(t.storage.Store().Options().TrashGrace + time.Hour).UTC().Truncate(time.Hour)
	collect := target.SuggestLocal(t.cmd, "garbage-collect", "--now")
	fmt.Fprintf(t.text(), "purged bytes stay in the data files; to erase them, and all other deleted images, run this on each machine: %s\n", collect)
	fmt.Fprintf(t.text(), "the trash keeps recent duplicate uploads of a blob until %s, so repeat that command afterwards\n", emptied.Format(time.RFC3339))
}

func printBucketPurged(t *bucketTool, done *bucket.Purged, dryRun bool) {
	verb := "deleted"
	if dryRun {
		verb = "would delete"
	}
	for _, d := range done.Blobs {
		fmt.Fprintf(t.text(), "%s blob %s from the bucket\n", verb, d)
	}
	for _, d := range done.Kept {
		fmt.Fprintf(t.text(), "kept blob %s in the bucket, because the registry or another image in the snapshots has it\n", d)
	}
	for _, name := range done.Snapshots {
		fmt.Fprintf(t.text(), "snapshot %s loses the images with these blobs\n", name)
	}
}

func printPurged(w io.Writer, r *PurgeReport) {
	verb := "purged"
	if r.DryRun {
		verb = "would purge"
	}
	if r.Manifest {
		fmt.Fprintln(w, verb, "manifest", r.Reference)
	}
	repository, _, _ := strings.Cut(r.Reference, "@")
	for _, d := range r.Children {
		fmt.Fprintln(w, verb, "platform", images.Name(repository, "", d))
	}
	for _, d := range r.Attachments {
		fmt.Fprintln(w, verb, "attachment", images.Name(repository, "", d))
	}
	for _, tag := range r.Tags {
		fmt.Fprintln(w, verb, "tag", tag)
	}
	for _, d := range r.Blobs {
		what := "already deleted"
		switch {
		case slices.Contains(r.Evicted, d):
			what = "whose content is only in the bucket"
		case slices.Contains(r.Gone, d):
			what = "with its content"
		case r.isShared(d):
			what = "but not its content"
		}
		fmt.Fprintf(w, "%s blob %s, %s\n", verb, d, what)
	}
	for _, s := range r.Shared {
		fmt.Fprintf(w, "kept %s: used by %s\n", s.Digest, s.users())
	}
	if r.Manifest || len(r.Gone) > 0 {
		fmt.Fprintln(w, "earlier backups and other registries may keep their copies, so revoke any leaked secret")
	}
}
