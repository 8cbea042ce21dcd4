package pullrules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// maxNamed limits the number of vulnerability IDs that the text of Violation.Reason lists.
const maxNamed = 3

// vulnerability is a finding of a scan for which a fixed version of the package exists.
type vulnerability struct {
	names    []string // the ID, followed by the aliases
	severity scan.Severity
	fixSeen  time.Time
}

// scanKey identifies a scan report, which never changes.
type scanKey struct {
	manifestKey
	scanned int64 // the time of the scan, in Unix nanoseconds
}

// severity checks the manifest m against the rule's limit on severity. If m is an index, it checks
// each image that m lists. An image fails if it has a fixable vulnerability of at least that
// severity, and the grace period for applying the fix has ended. onlyEmbedded skips the entries
// of an index that a client must request.
//
// severity returns at most one failure. If several images fail, it prefers a definite failure,
// which is already in effect and was not caused by an error. If there is none, it returns the
// failure that begins first.
func (k *check) severity(ctx context.Context, m *images.Manifest, onlyEmbedded bool) []failure {
	var platforms []platform
	var failures []failure
	err := k.walk(ctx, k.repository, m, onlyEmbedded, func(p platform, m *images.Manifest) {
		if f, failed := k.checkDisguise(ctx, p, m); failed {
			failures = append(failures, k.fail(ctx, p.digest, f)...)
		} else if isImage(m) {
			platforms = append(platforms, p)
		}
	})
	if err != nil {
		return k.fail(ctx, m.Digest, failure{err: err})
	}
	digests := make([]digest.Digest, len(platforms))
	for i, p := range platforms {
		digests[i] = p.digest
	}
	results, err := k.scans.Results(ctx, k.repository, digests...)
	if err != nil {
		return k.fail(ctx, m.Digest, failure{err: err})
	}
	for i, p := range platforms {
		if f, failed := k.checkResult(ctx, p, results[i]); failed {
			failures = append(failures, k.fail(ctx, p.digest, f)...)
		}
	}
	if len(failures) == 0 {
		return nil
	}
	worst := slices.MinFunc(failures, func(a, b failure) int { return a.from.Compare(b.from) })
	if i := slices.IndexFunc(failures, func(f failure) bool { return f.err == nil && !f.from.After(k.now) }); i >= 0 {
		worst = failures[i]
	}
	worst.platforms = nil
	worst.missing = Missing{}
	for _, f := range failures {
		worst.missing.Manifests = append(worst.missing.Manifests, f.missing.Manifests...)
		worst.missing.Blobs = append(worst.missing.Blobs, f.missing.Blobs...)
		if slices.Equal(f.vulnerabilities, worst.vulnerabilities) {
			worst.platforms = append(worst.platforms, f.platforms...)
		}
	}
	worst.unscanned = onlyUnscanned(failures)
	return []failure{worst}
}

// onlyUnscanned returns the images that were never scanned, or nil if a failure has another cause.
func onlyUnscanned(failures []failure) (unscanned []digest.Digest) {
	for _, f := range failures {
		if len(f.unscanned) == 0 {
			return nil
		}
		unscanned = append(unscanned, f.unscanned...)
	}
	return unscanned
}

// platform is a single-platform container image whose scan result must be checked.
type platform struct {
	digest  digest.Digest
	arrived time.Time
	name    string // such as "linux/arm64"; "" unless the image is checked as a part of an index
}

// noun returns the phrase that names the image in a message, such as "its linux/arm64 image".
func (p platform) noun() string {
	if p.name == "" {
		return "it"
	}
	return "its " + p.name + " image"
}

// entryName returns a short name for an entry of an index: its platform, or the start of its digest
// if it has no platform.
func entryName(entry v1.Descriptor) string {
	p := entry.Platform
	if p == nil || p.OS == "" {
		return fmt.Sprintf("%.19s", entry.Digest)
	}
	name := strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/")
	return fmt.Sprintf("%.40s", scan.CleanText(name))
}

// platforms returns the images that need a scan for the manifest m. That is m itself, or, if m is
// an index, the images that it lists. Artifacts that are never scanned, such as attestations, are
// left out.
func (c *Checker) platforms(ctx context.Context, repository string, m *images.Manifest) (list []platform, err error) {
	err = c.walk(ctx, repository, m, false, func(p platform, m *images.Manifest) {
		if isImage(m) {
			list = append(list, p)
		}
	})
	return list, err
}

func isImage(m *images.Manifest) bool {
	return m != nil && !db.IsIndex(m.MediaType) && scans.Scannable(m.Document())
}

// walk calls f for m, and for the manifests that it lists, directly or not. A missing manifest
// cannot be pulled, and is skipped, unless its index embeds it. Then f gets a nil manifest.
func (c *Checker) walk(ctx context.Context, repository string, m *images.Manifest, onlyEmbedded bool, f func(platform, *images.Manifest)) error {
	type listing struct {
		digest     digest.Digest
		isEmbedded bool
	}
	seen := make(map[listing]bool)
	var visit func(m *images.Manifest, name string, depth int) error
	visit = func(m *images.Manifest, name string, depth int) error {
		f(platform{m.Digest, m.Arrived(), name}, m)
		if !db.IsIndex(m.MediaType) {
			return nil
		}
		if depth == maxDepth {
			return errTooDeep
		}
		for _, entry := range m.Document().Manifests {
			l := listing{entry.Digest, isEmbedded(entry)}
			isLeftOut := onlyEmbedded && !l.isEmbedded
			if isLeftOut || seen[l] {
				continue
			}
			seen[l] = true
			if len(seen) > maxReads {
				return undecided(fmt.Sprintf("it lists more than %d manifests, which is too many to check", maxReads))
			}
			child, err := c.images.Manifest(ctx, repository, entry.Digest)
			switch {
			case err == nil:
				if err := visit(child, entryName(entry), depth+1); err != nil {
					return err
				}
			case !errors.Is(err, images.ErrManifestUnknown):
				return err
			case l.isEmbedded:
				f(platform{digest: entry.Digest, name: entryName(entry)}, nil)
			}
		}
		return nil
	}
	return visit(m, "", 0)
}

// checkResult compares the scan result of one image with the rule.
func (k *check) checkResult(ctx context.Context, p platform, result scans.Result) (f failure, failed bool) {
	if result.IsDamaged {
		return k.needsScan(p, result, "must be scanned again, because its result is damaged"), true
	}
	if result.Summary == nil {
		switch began, err := k.scans.Began(ctx); {
		case err != nil:
			return failure{err: err}, true
		case predatesScans(p.arrived, began) && !k.rule.RequireScan:
			return failure{}, false
		}
		f = k.needsScan(p, result, "has not been scanned yet")
		if result.Failure == nil {
			f.unscanned = []digest.Digest{p.digest}
		}
		return f, true
	}
	if f, failed = k.checkSystem(ctx, p, result); failed {
		return f, true
	}
	f, failed = k.checkFindings(ctx, p, result)
	isOverdue := failed && !f.from.After(k.now)
	// Fail if the scan result is older than MaxScanAge, unless a vulnerability or an error already
	// makes the image fail now. There is no advance warning for a result that will soon be too old,
	// because a rescan normally replaces it in time.
	scanned := result.Summary.Scanned
	if !isOverdue && k.rule.MaxScanAge != 0 && k.now.Sub(scanned) > k.rule.MaxScanAge {
		return k.needsScan(p, result, "has not been scanned since "+scanned.UTC().Format("2 January 2006")), true
	}
	return f, failed
}

// needsScan returns the failure for an image that has no usable scan result. If the last scan
// attempt has failed, the image is refused. Otherwise the check is undecided until a result
// arrives, and state supplies the explanation, such as "has not been scanned yet". A gate stays
// undecided after a failed scan, whose cause may be an outage of upstream.
func (k *check) needsScan(p platform, result scans.Result, state string) failure {
	if result.Failure == nil {
		return failure{err: undecided(p.noun() + " " + state)}
	}
	reason := p.noun() + " could not be scanned: " + result.Failure.Reason
	if k.inGate {
		return failure{err: undecided(reason)}
	}
	return failure{reason: reason}
}

// checkFindings compares the findings of a successful scan with the rule.
func (k *check) checkFindings(ctx context.Context, p platform, result scans.Result) (f failure, failed bool) {
	if result.Summary.Fixable.AtLeast(k.rule.Severity) == 0 {
		return failure{}, false
	}
	list, err := k.vulnerabilities(ctx, p.digest, result)
	if err != nil {
		return failure{err: err}, true
	}
	rule, _ := k.completeRule(ctx) // If the image fails, check.fail reports the error.
	// A vulnerability begins to block the image once its grace period and any exception have ended.
	// Collect the IDs of the vulnerabilities that block the image now. If there are none, collect
	// those that will block it first. f.from is the time at which the blocking begins.
	var ids []string
	for _, v := range list {
		if v.severity < k.rule.Severity {
			continue
		}
		// The fix was dated by a clock that may be ahead, which must not create a grace period.
		fixSeen := slices.MinFunc([]time.Time{k.now, v.fixSeen}, time.Time.Compare)
		due := slices.MaxFunc([]time.Time{k.now, fixSeen.Add(k.rule.Grace), rule.ExceptedUntil(k.repository, v.names...)}, time.Time.Compare)
		switch {
		case len(ids) == 0 || due.Before(f.from):
			f.from, ids = due, []string{v.names[0]}
			f.excepted = due.Equal(rule.ExceptedUntil(k.repository, v.names...))
		case due.Equal(f.from) && len(ids) <= maxNamed && !slices.Contains(ids, v.names[0]):
			ids = append(ids, v.names[0])
		}
	}
	if len(ids) > maxNamed {
		ids[maxNamed] = "and others"
	}
	f.vulnerabilities = ids
	if p.name != "" {
		f.platforms = []string{p.name}
	}
	f.reason = fmt.Sprintf("%s has fixable vulnerabilities of severity %s or higher: %s", p.noun(), k.rule.Severity, strings.Join(ids, ", "))
	return f, len(ids) > 0
}

// predatesScans reports whether an image arrived before began, the time of the registry's first
// scan. A zero began means that nothing has been scanned yet, so every image qualifies. Such an
// image is accepted without a scan result if the rule has RequireScan turned off.
func predatesScans(arrived, began time.Time) bool { return began.IsZero() || arrived.Before(began) }

// vulnerabilities returns the fixable findings of a scan, the most severe first.
func (k *check) vulnerabilities(ctx context.Context, d digest.Digest, result scans.Result) ([]vulnerability, error) {
	key := scanKey{manifestKey{k.repository, d}, result.Summary.Scanned.UnixNano()}
	list, ok := k.fixable.Get(key)
	if ok {
		return list, nil
	}
	// Decode one report at a time to bound memory, because a report can be large, and many clients
	// may pull a new image at the same moment.
	if err := k.decoding.LockContext(ctx); err != nil {
		return nil, err
	}
	defer k.decoding.Unlock()
	if list, ok = k.fixable.Get(key); ok {
		return list, nil
	}
	report, err := k.scans.Report(store.WithoutWorker(ctx), result)
	if err != nil {
		return nil, err
	}
	weight := 1
	for i := range report.Findings {
		if f := &report.Findings[i]; f.Fix != "" {
			list = append(list, vulnerability{f.Names(), f.Severity, report.FixSeen[f.ID]})
			weight += 1 + len(f.Aliases)
		}
	}
	k.fixable.Put(key, list, weight)
	return list, nil
}
