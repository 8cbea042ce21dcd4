package web

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullcounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// RepositoryPage describes a repository with a page of its tags.
type RepositoryPage struct {
	Name string `json:"name"`
	// The number of tags. The tags themselves are in images.
	Tags int `json:"tags"`
	// Null if it has not been calculated yet.
	Bytes *int64 `json:"bytes" jsonschema:"nullable"` // the repository's size; nil if it has not been computed yet
	// The size is a lower bound.
	Partial bool      `json:"partial,omitempty"`
	Pushed  time.Time `json:"pushed"`
	Search  string    `json:"search,omitempty"`
	Matches int       `json:"matches"` // the number of tags that match the search
	Images  []TagLine `json:"images"`

	Order
	Paging

	HasScans   bool   `json:"-"` // a listed tag has a scan status
	HasRunning bool   `json:"-"` // a listed tag runs in an environment
	IsRefused  bool   `json:"-"` // blocks or pull rules refuse every listed tag, so the pull command in Command will fail
	Rules      []Rule `json:"-"`
	MayDelete  bool   `json:"may_delete"`
	Command    string `json:"command,omitempty"`
	// The description of the image that the pull command refers to. It comes from the image's
	// annotations or labels.
	Description string `json:"description,omitempty"`
	// The annotation or label org.opencontainers.image.source, which can be any text.
	Source   string `json:"source,omitempty"`
	Kind     string `json:"-"`
	Public   bool   `json:"public,omitempty"` // clients can pull without a login
	Internal bool   `json:"-"`                // everybody with a login can pull
	// Access is set for administrators, and for the leads of the repository's team.
	Access *RepositoryAccess `json:"access,omitempty"`
	// Waiting lists the new upstream images of this repository that the pull-through cache does not
	// serve yet, because the configured delay has not passed. It is left out of the JSON document,
	// because scripts can request /ui/waiting.
	Waiting WaitingImages `json:"-"`
	// CacheBlocks lists the tags and digests that the cache refuses to fetch.
	CacheBlocks []*BlockNotice `json:"-"`
	// Untagged takes the place of the tags if there are none.
	Untagged *UntaggedPage `json:"-"`
	// Readme belongs to the tag ReadmeOf, which Command pulls.
	Readme   inspect.Readme   `json:"-"`
	ReadmeOf string           `json:"-"`
	Pulls    []pullcounts.Day `json:"pulls,omitempty"`   // the last 90 days, oldest first
	Notices  display.Notices  `json:"notices,omitempty"` // says what could not be read
}

// TagLine describes a tag in a list.
type TagLine struct {
	Tag       string        `json:"tag"`
	Digest    digest.Digest `json:"digest"`
	Kind      string        `json:"kind"` // such as "image", "Helm chart", or "SBOM"
	Platforms []string      `json:"platforms,omitempty"`
	Bytes     int64         `json:"bytes"`
	Immutable bool          `json:"immutable,omitempty"` // a rule protects the tag
	// The platforms and the size cover only the first 32 entries of the index.
	Partial bool      `json:"partial,omitempty"` // Platforms and Bytes cover only a part of a large index
	Set     time.Time `json:"set"`               // when the tag was set
	By      string    `json:"by,omitempty"`      // who set the tag
	// The last push of the tag, ignoring any restore after a deletion.
	//
	// A restore updates only Set and By, not Pushed and PushedBy.
	Pushed   time.Time `json:"pushed"`
	PushedBy string    `json:"pushed_by,omitempty"`
	// The last pull of the image or of one of its platforms, up to a day too early. Absent if no
	// pull was recorded.
	Pulled time.Time `json:"pulled,omitzero"`

	Assessment

	role label.Role
}

// imageRow is a row of the HTML table: an image with its tags on this page.
type imageRow struct {
	TagLine   // the first of Tags
	Tags      []TagLine
	Names     []string // of Tags
	Deletable []string // the tags that are not immutable
}

// Pin adds the row's digest to tags, so that an action notices if one has moved in the meantime.
func (row imageRow) Pin(tags []string) (pinned []string) {
	for _, tag := range tags {
		if row.Digest != "" {
			tag += "@" + string(row.Digest)
		}
		pinned = append(pinned, tag)
	}
	return pinned
}

// Rows returns one row for each image. The JSON document has one entry for each tag instead.
func (v *RepositoryPage) Rows() (rows []imageRow) {
	for _, l := range v.Images {
		i := slices.IndexFunc(rows, func(row imageRow) bool { return row.Digest == l.Digest })
		if i < 0 {
			i = len(rows)
			rows = append(rows, imageRow{TagLine: l})
		}
		rows[i].Tags = append(rows[i].Tags, l)
		rows[i].Names = append(rows[i].Names, l.Tag)
		if !l.Immutable {
			rows[i].Deletable = append(rows[i].Deletable, l.Tag)
		}
	}
	return rows
}

func (h *Handler) repository(r *route.Request) (*route.Page, error) {
	name := r.PathValue("name")
	if err := checkPull(r, name); err != nil {
		return nil, err
	}
	v := &RepositoryPage{Name: name, Search: h.tagFilter(r, name, r.Query("q")), Images: []TagLine{}, MayDelete: r.Viewer.MayDelete(name)}
	v.Public = h.isPublic(r.Viewer, name)
	v.Internal = h.accessRules().IsOpenToLogins(r.Viewer.User.TeamSource, name)
	v.CacheBlocks = h.cacheBlocksOf(r.Context(), r.Viewer, name)
	v.Order = requestedOrder(r, "pushed", "version")
	tags, err := h.opt.Images.TagList(r.Context(), name)
	if err != nil {
		return nil, h.explainEmptied(r, name, err)
	}
	signatures := signatureTags(tags)
	if tags, err = h.shownTags(r.Context(), name, tags); err != nil {
		return nil, err
	}
	v.Tags = len(tags)
	if v.Search != "" {
		if tags, err = h.filterTags(r, name, tags, v.Search); err != nil {
			return nil, err
		}
	}
	v.Matches = len(tags)
	from := r.PageIndex() * pageSize
	if v.Sort == "version" {
		first(tags, from+pageSize, func(a, b images.TagEntry) int {
			return cmp.Or(commitsLast(a.Name, b.Name), v.directed(images.CompareVersions(b.Name, a.Name)))
		})
	} else {
		first(tags, from+pageSize, func(a, b images.TagEntry) int { return v.directed(b.Set.Compare(a.Set)) })
	}
	shown := tags[min(from, len(tags)):min(from+pageSize, len(tags))]
	if v.Images, err = h.tagLines(r.Context(), r.Viewer, name, shown, signatures); err != nil {
		return nil, err
	}
	v.HasScans = slices.ContainsFunc(v.Images, func(l TagLine) bool { return l.Scan != nil })
	v.HasRunning = slices.ContainsFunc(v.Images, func(l TagLine) bool { return len(l.Environments) > 0 })
	if v.Rules, err = h.describeRules(r.Context(), name); err != nil {
		return nil, err
	}
	lines, err := h.reports.Catalog.Current(r.Context(), []string{name})
	if err != nil {
		return nil, err
	}
	v.Pushed = lines[0].Pushed
	if lines[0].Bytes >= 0 {
		v.Bytes, v.Partial = &lines[0].Bytes, lines[0].Partial
	}
	if len(v.Images) > 0 {
		candidates, err := h.commandCandidates(r, v, tags, signatures)
		if err != nil {
			return nil, err
		}
		newest := representative(candidates)
		v.IsRefused = newest.IsRefused()
		// If the image cannot be read, for example because it has just been deleted, the page shows
		// no pull command.
		if t, err := h.target(r, name+"@"+string(newest.Digest), ""); err == nil {
			v.Command = inspect.PullCommands(newest.Kind, t.Parsed, h.host(r.Request)+"/"+name, newest.Tag, newest.Digest)[0].Command
			config, _ := h.inspector.ReadConfig(r.Context(), name, t.Image)
			v.Description = t.Annotation(config, v1.AnnotationDescription)
			v.Source = t.Annotation(config, v1.AnnotationSource)
			v.Kind = newest.Kind
		}
		if !r.WantsJSON() {
			h.addReadme(r.Context(), v, newest)
		}
	}
	h.addPulls(r.Context(), v)
	v.Access, err = h.repositoryAccess(r, name)
	h.noteUnread(&v.Notices, "The permissions", err)
	if v.Waiting, err = h.waitingIn(r, name); err != nil {
		return nil, err
	}
	if v.Tags == 0 && !r.WantsJSON() {
		if v.Untagged, err = h.readUntagged(r, name); err != nil {
			return nil, err
		}
	}
	v.Paging = pages(r.URL.Query(), from, len(tags), pageSize)
	return &route.Page{Title: name, Section: "repositories", Template: "repository.html", View: v}, nil
}

// shownTags removes the attached tags, except for those that are an image's only name.
func (h *Handler) shownTags(ctx context.Context, repository string, tags []images.TagEntry) ([]images.TagEntry, error) {
	names := make([]string, len(tags))
	for i, t := range tags {
		names[i] = t.Name
	}
	only, err := h.opt.Images.OnlyNames(ctx, repository, names)
	return slices.DeleteFunc(tags, func(t images.TagEntry) bool { return !only.Shows(t.Name) }), err
}

func (h *Handler) addReadme(ctx context.Context, v *RepositoryPage, tag TagLine) {
	readme, err := h.inspector.Readme(ctx, v.Name, tag.Digest)
	if err != nil {
		v.Notices.Add("The README of %s cannot be shown, because %s.", tag.Tag, inspect.WhyUnreadable(err))
	}
	v.Readme = readme
	v.ReadmeOf = tag.Tag
}

// representative returns the tag whose pull command and description the page shows. That is the
// first one, except that refused images come after the others, and caches and metadata last.
func representative(tags []TagLine) TagLine {
	rank := func(l TagLine) int {
		switch {
		case l.role == label.Auxiliary:
			return 2
		case l.IsRefused():
			return 1
		}
		return 0
	}
	return slices.MinFunc(tags, func(a, b TagLine) int { return rank(a) - rank(b) })
}

// signatureTags returns cosign's signature tags, by the digest that they sign.
func signatureTags(tags []images.TagEntry) map[digest.Digest]string {
	names := make(map[digest.Digest]string)
	for _, t := range tags {
		if d := images.AttachedTo(t.Name); d != "" && strings.HasSuffix(t.Name, ".sig") {
			names[d] = t.Name
		}
	}
	return names
}

// tagLines returns one row of the tag list for each of the given tags, and skips tags that have
// been deleted in the meantime. signatures maps the digest of an image to its cosign signature tag,
// if it has one.
func (h *Handler) tagLines(ctx context.Context, viewer *access.Viewer, repository string, tags []images.TagEntry, signatures map[digest.Digest]string) ([]TagLine, error) {
	assessor, err := h.newAssessor(ctx, viewer)
	if err != nil {
		return nil, err
	}
	pullTimes, err := h.opt.Images.PullTimes(ctx, repository)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(tags))
	for i, entry := range tags {
		names[i] = entry.Name
	}
	current, err := h.opt.Images.TagLines(ctx, repository, names)
	if err != nil {
		return nil, err
	}
	lines := make([]TagLine, len(current))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for i, tag := range current {
		g.Go(func() error {
			a, err := h.inspector.Artifact(ctx, repository, tag.Digest)
			if errors.Is(err, images.ErrManifestUnknown) {
				return nil
			}
			if err != nil {
				return err
			}
			lines[i] = TagLine{
				Tag: tag.Name, Digest: tag.Digest, Kind: a.Kind, Platforms: a.Platforms, Bytes: a.Bytes, Set: tag.Set, By: tag.By,
				Pushed: tag.Pushed, PushedBy: tag.PushedBy, Immutable: tag.IsImmutable,
				Partial: a.Partial, Pulled: pullTimes.Of(a.Manifests...), role: a.Role,
			}
			lines[i].Assessment, err = assessor.assess(ctx, imageRef{repository, tag.Name, tag.Digest}, signatures[tag.Digest] != "")
			if errors.Is(err, images.ErrManifestUnknown) {
				lines[i] = TagLine{}
				return nil
			}
			return err
		})
	}
	err = g.Wait()
	return slices.DeleteFunc(lines, func(l TagLine) bool { return l.Tag == "" }), err
}

// first partially sorts tags, so that tags[:n] holds the n smallest entries in order. It uses
// quickselect instead of a full sort, because a page shows only 50 of up to 100,000 tags.
func first(tags []images.TagEntry, n int, compare func(a, b images.TagEntry) int) {
	n = min(n, len(tags))
	// Invariant: the nth smallest entry is in tags[low:high], and all entries in tags[:low] are
	// among the n smallest.
	low, high := 0, len(tags)
	for high-low > 64 && n > low && n < high {
		pivot := tags[low+(high-low)/2]
		before, after := low, high
		for i := low; i < after; {
			switch c := compare(tags[i], pivot); {
			case c < 0:
				tags[i], tags[before] = tags[before], tags[i]
				before++
				i++
			case c > 0:
				after--
				tags[i], tags[after] = tags[after], tags[i]
			default:
				i++
			}
		}
		switch {
		case n <= before:
			high = before
		case n >= after:
			low = after
		default:
			low, high = n, n
		}
	}
	if n <= low {
		high = n
	}
	slices.SortFunc(tags[:high], compare)
}
