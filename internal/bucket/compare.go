package bucket

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

const (
	// maxSample limits the names in a Sample. The status must fit into one small record, so only
	// its first maxDetailed differences have more than one name in each Sample.
	maxSample   = 10
	maxDetailed = 3
	// rereadAfter is the minimum time between two comparisons with a branch that is still growing,
	// because each comparison downloads its catalog.
	rereadAfter = 10 * time.Minute
)

// Difference describes the tags and the decisions (revocations, purges, blocks, withdrawals, and
// findings) that another copy of the registry has backed up, and that this registry lacks. own_tags
// are the tags that this registry can no longer back up, and repeat holds the commands that repeat
// its own decisions after a recovery.
type Difference struct {
	Branch     string `json:"branch"`
	LeftBehind bool   `json:"left_behind,omitempty"` // whether this registry has superseded the branch with a claim
	// Tags are the tags that this registry lacks, or that point to an outdated image here. They
	// include the lacking images that none of these tags leads to, as REPOSITORY@DIGEST.
	Tags Sample `json:"tags"`
	// Decisions are the revocations, purges, blocks, withdrawals, and findings that this registry
	// lacks.
	Decisions Sample `json:"decisions"`
	// OwnTags are the tags that this registry has set since it was last backed up. They are listed
	// only if the registry can no longer back them up.
	OwnTags Sample `json:"own_tags"`
	// The commands that repeat this registry's revocations, purges, blocks, and withdrawals, which
	// a recovery from the branch would undo. They are listed only if the registry can no longer
	// back them up.
	Repeat Sample `json:"repeat"`
	Error  string `json:"error,omitempty"` // why the branch cannot be compared
}

// Sample describes the size of a set, with its first few names.
type Sample struct {
	Count int      `json:"count"`
	Names []string `json:"names,omitempty"`
}

func sampleOf(names []string, limit int) Sample {
	slices.Sort(names)
	return firstOf(names, limit)
}

func firstOf(names []string, limit int) Sample {
	return Sample{Count: len(names), Names: slices.Clone(names[:min(len(names), limit)])}
}

func (s Sample) String() string {
	text := strings.Join(s.Names, ", ")
	if more := s.Count - len(s.Names); more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

// String says what each copy has that the other lacks.
func (d Difference) String() string {
	if d.Error != "" {
		return fmt.Sprintf("the branch %s may have changes that this registry lacks, but cannot be read: %s", d.Branch, d.Error)
	}
	var lacking []string
	if d.Tags.Count > 0 {
		lacking = append(lacking, "the images "+d.Tags.String())
	}
	if d.Decisions.Count > 0 {
		lacking = append(lacking, d.Decisions.String())
	}
	text := fmt.Sprintf("the branch %s has changes that this registry lacks: %s", d.Branch, strings.Join(lacking, "; "))
	if len(lacking) == 0 {
		text = fmt.Sprintf("the branch %s lacks changes of this registry", d.Branch)
	}
	if d.OwnTags.Count > 0 {
		text += "; only this registry has the tags " + d.OwnTags.String()
	}
	return text
}

// quoteRepeat lists the commands in d.Repeat for a message.
func (d Difference) quoteRepeat() string {
	text := `"` + strings.Join(d.Repeat.Names, `", "`) + `"`
	if more := d.Repeat.Count - len(d.Repeat.Names); more > 0 {
		text += fmt.Sprintf(", and %d more that the log lists", more)
	}
	return text
}

// Remedy says how to resolve a difference that a claim has left behind in the bucket at url.
func (d Difference) Remedy(url string) string {
	var steps []string
	if d.Decisions.Count > 0 {
		steps = append(steps, `to apply its revocations, purges, blocks, withdrawals, and findings, run "bucket claim --apply"`)
	}
	if d.Tags.Count > 0 {
		// --overwrite is no safe default, because it also resets the tags that are newer here.
		steps = append(steps, fmt.Sprintf(`to get its images, run "import %s --snapshot %s", `+
			`and add --overwrite only if you want to replace all tags that it lists as kept`, url, d.Branch))
	}
	steps = append(steps, fmt.Sprintf(`to dismiss the branch, run "bucket drop --after-fork %s"`, d.Branch))
	return strings.Join(steps, "; ")
}

// comparison holds what a registry lacks of one rival.
type comparison struct {
	rival     layout.Name
	read      time.Time
	tags      []*statefile.Tag
	manifests []*statefile.Manifest // without their contents
	decisions []kinds.Decision
	err       error

	// ownTags and repeat hold what the rival lacks of the registry, as of ownVersion. They are set
	// only if the rival would replace the registry.
	ownTags, repeat []string
	ownVersion      string
}

// isEmpty reports whether the registry lacks nothing.
func (c *comparison) isEmpty() bool {
	return c.err == nil && len(c.tags)+len(c.manifests)+len(c.decisions) == 0
}

// compare finds what the registry, whose state is s, lacks of a rival.
func (b *Backup) compare(ctx context.Context, s *state.State, rival layout.Name) *comparison {
	ctx = store.IgnoreGaps(ctx) // Damage must not hide that the registry is behind.
	c := &comparison{rival: rival, read: b.opt.Now()}
	if s.IsReplacedBy(rival) {
		c.err = b.readBothWays(ctx, c, s.Synced.Time)
	} else {
		c.err = b.readRival(ctx, c, func(*layout.Line) {})
	}
	if c.err == nil {
		c.err = b.keepLacking(ctx, c)
	}
	return c
}

// readBothWays is like readRival, but also finds what the rival lacks of a registry that is backed
// up until the given time.
func (b *Backup) readBothWays(ctx context.Context, c *comparison, backedUp time.Time) (err error) {
	c.ownVersion, err = b.ownVersion(ctx)
	if err != nil {
		return err
	}
	undone, err := kinds.NewUndone(ctx, b.store, backedUp)
	if err != nil {
		return err
	}
	if err := b.readRival(ctx, c, undone.See); err != nil {
		return err
	}
	c.repeat = undone.Commands()
	c.ownTags, err = b.tagsSince(ctx, backedUp, c.tags)
	return err
}

// ownVersion returns a text that changes with the registry's images, tokens, and blocks. Commands
// can change them even while the registry is read-only.
func (b *Backup) ownVersion(ctx context.Context) (string, error) {
	fingerprint, err := b.fingerprint(ctx)
	if err != nil {
		return "", err
	}
	blocks, err := b.store.Blocks(ctx)
	return fmt.Sprint(fingerprint, blocks), err
}

// readRival fills c with all tags of its rival, and with the lacking manifests and decisions. It
// calls see concurrently for the lines that it reads, which include the tokens and exceptions.
func (b *Backup) readRival(ctx context.Context, c *comparison, see func(*layout.Line)) error {
	snapshot, err := b.bucket.ReadSnapshot(ctx, c.rival)
	if err != nil {
		return err
	}
	parts := slices.DeleteFunc(snapshot.Parts, func(p layout.Part) bool {
		return p.Kind != "" && p.Kind != kinds.Tokens.Name && p.Kind != kinds.Exceptions.Name && !kinds.HoldsDecisions(p.Kind)
	})
	var mu sync.Mutex
	return b.bucket.Each(ctx, len(parts), func(ctx context.Context, i int) error {
		return b.bucket.ReadPart(ctx, parts[i].Key, func(l *layout.Line) error {
			see(l)
			if d := kinds.DecisionOf(l); d != nil {
				// Check a decision at once, because all findings together may not fit in memory.
				lacking, err := d.IsLacking(ctx, b.store)
				if lacking {
					mu.Lock()
					defer mu.Unlock()
					c.decisions = append(c.decisions, d)
				}
				return err
			}
			if m := l.Manifest; m != nil && images.CheckRepository(m.Repository) == nil && images.CheckDigest(m.Digest) == nil {
				lacking, err := b.lacksManifest(ctx, m)
				if lacking {
					mu.Lock()
					defer mu.Unlock()
					c.manifests = append(c.manifests, &statefile.Manifest{
						Repository: m.Repository, Digest: m.Digest, ManifestTimes: m.ManifestTimes, Children: m.Children,
					})
				}
				return err
			}
			if t := l.Tag; t != nil && len(t.States) > 0 && images.CheckRepository(t.Repository) == nil && images.CheckTag(t.Name) == nil {
				mu.Lock()
				defer mu.Unlock()
				c.tags = append(c.tags, t)
			}
			return nil
		})
	})
}

// keepLacking removes from c what the registry has by now.
func (b *Backup) keepLacking(ctx context.Context, c *comparison) (err error) {
	c.tags, err = filter(c.tags, func(t *statefile.Tag) (bool, error) { return b.lacksTag(ctx, t) })
	if err != nil {
		return err
	}
	c.manifests, err = filter(c.manifests, func(m *statefile.Manifest) (bool, error) { return b.lacksManifest(ctx, m) })
	if err != nil {
		return err
	}
	c.decisions, err = filter(c.decisions, func(d kinds.Decision) (bool, error) { return d.IsLacking(ctx, b.store) })
	return err
}

// filter returns the items for which keep returns true.
func filter[T any](items []T, keep func(T) (bool, error)) (kept []T, err error) {
	for _, item := range items {
		ok, err := keep(item)
		if err != nil {
			return nil, err
		}
		if ok {
			kept = append(kept, item)
		}
	}
	return kept, nil
}

func (b *Backup) lacksManifest(ctx context.Context, m *statefile.Manifest) (bool, error) {
	return b.store.LacksManifest(ctx, m.Repository, m.Digest, m.Pushed)
}

// lacksTag reports whether the registry lacks a tag of a rival. A later change of the tag here
// replaces the rival's tag only if this registry has had the rival's image. Otherwise, nothing
// would reveal that only the rival has that image.
func (b *Backup) lacksTag(ctx context.Context, t *statefile.Tag) (bool, error) {
	theirs := t.States[0]
	if images.CheckDigest(theirs.Digest) != nil {
		return false, nil
	}
	if err := b.store.CheckNotPurged(ctx, t.Repository, theirs.Digest); err != nil {
		return false, ignore(err, images.ErrPurged)
	}
	own, err := b.store.History(ctx, t.Repository, t.Name)
	if err != nil {
		return errors.Is(err, images.ErrTagUnknown), ignore(err, images.ErrTagUnknown)
	}
	switch {
	case own[0].Digest == theirs.Digest:
		return false, nil
	case own[0].Set.Before(theirs.Set):
		return true, nil
	case slices.ContainsFunc(own, func(v images.TagVersion) bool { return v.Digest == theirs.Digest }):
		return false, nil
	}
	_, err = b.store.Manifest(ctx, t.Repository, theirs.Digest)
	return errors.Is(err, images.ErrManifestUnknown), ignore(err, images.ErrManifestUnknown)
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// tagsSince returns the tags that the registry has set since the given time, unless the rival's
// tags show the same change.
func (b *Backup) tagsSince(ctx context.Context, since time.Time, rival []*statefile.Tag) (names []string, err error) {
	known := make(map[string]bool)
	for _, t := range rival {
		for _, change := range t.States {
			known[images.Name(t.Repository, t.Name, change.Digest)] = true
		}
	}
	repositories, _, err := b.store.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	for _, repository := range repositories {
		tags, _, err := b.store.Tags(ctx, repository, "", math.MaxInt)
		if ignore(err, images.ErrNameUnknown) != nil {
			return nil, err
		}
		for _, name := range tags {
			tag, err := b.store.Tag(ctx, repository, name)
			if ignore(err, images.ErrTagUnknown) != nil {
				return nil, err
			}
			if err == nil && !tag.Set.Before(since) && !known[images.Name(repository, name, tag.Digest)] {
				names = append(names, images.Name(repository, name, ""))
			}
		}
	}
	return names, nil
}

// untagged names the lacking manifests that neither a lacking tag nor a lacking index leads to,
// such as signatures, and images that were pushed by digest.
func (c *comparison) untagged() (names []string) {
	reached := make(map[string]bool)
	for _, t := range c.tags {
		for _, change := range t.States {
			reached[images.Name(t.Repository, "", change.Digest)] = true
		}
	}
	for _, m := range c.manifests {
		for _, child := range m.Children {
			reached[images.Name(m.Repository, "", child)] = true
		}
	}
	for _, m := range c.manifests {
		if name := images.Name(m.Repository, "", m.Digest); !reached[name] {
			names = append(names, name)
		}
	}
	return names
}

func (c *comparison) difference(s *state.State, limit int) Difference {
	d := Difference{Branch: c.rival.Branch, LeftBehind: slices.Contains(s.LeftBehind, c.rival.Branch), Error: errorText(c.err)}
	if c.err != nil {
		return d
	}
	var tags, decisions []string
	for _, t := range c.tags {
		tags = append(tags, images.Name(t.Repository, t.Name, ""))
	}
	for _, decision := range c.decisions {
		decisions = append(decisions, decision.String())
	}
	d.Tags = sampleOf(append(tags, c.untagged()...), limit)
	d.Decisions = sampleOf(decisions, limit)
	d.OwnTags = sampleOf(c.ownTags, limit)
	d.Repeat = firstOf(c.repeat, limit)
	return d
}

// compareRivals brings p.differences up to date after a round. A failure does not fail the round,
// because the backup of this registry does not depend on its rivals.
func (p *publisher) compareRivals(ctx context.Context) {
	if p.history == nil {
		return
	}
	s, earlier := &p.state.Value, p.comparisons
	p.comparisons = make(map[string]*comparison)
	p.differences = nil
	for _, rival := range s.Rivals(p.history) {
		limit := maxSample
		if len(p.differences) >= maxDetailed {
			limit = 1
		}
		c := earlier[rival.Branch]
		if p.isReusable(ctx, c, rival) {
			c.err = p.keepLacking(ctx, c)
		} else {
			c = p.compare(ctx, s, rival)
			for _, command := range c.repeat[min(len(c.repeat), limit):] {
				p.opt.Logger.Warn("repeat a decision of this copy on the registry that replaces it", "command", command)
			}
		}
		p.comparisons[rival.Branch] = c
		if !c.isEmpty() || len(c.ownTags)+len(c.repeat) > 0 {
			p.differences = append(p.differences, c.difference(s, limit))
		}
		if !s.Behind {
			continue
		}
		// After a failure, the next round tries again.
		if changed, _ := p.withhold(ctx, s, c); changed {
			_ = p.save(ctx)
		}
	}
}

// isReusable reports whether an earlier comparison, which may be nil, can stand for a new one.
func (p *publisher) isReusable(ctx context.Context, c *comparison, rival layout.Name) bool {
	if c == nil || c.err != nil || c.rival != rival && p.opt.Now().Sub(c.read).Abs() >= rereadAfter {
		return false
	}
	if !p.state.Value.IsReplacedBy(rival) {
		return c.ownVersion == ""
	}
	version, err := p.ownVersion(ctx)
	return err == nil && version == c.ownVersion
}
