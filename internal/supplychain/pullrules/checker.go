package pullrules

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
)

const (
	// Notice is how far in advance the web pages and the metrics warn that an image will be
	// refused.
	Notice = 14 * 24 * time.Hour
	// timeout limits the duration of checking one manifest against the rules.
	timeout = 15 * time.Second
	// maxReads limits how many manifests and blobs are read in one traversal of a manifest's
	// children, or of the indexes that list it.
	maxReads = 1000
	// maxDepth limits how deeply indexes may be nested, because the traversal of an index keeps
	// each level in memory.
	maxDepth = 8
)

// Options configure a Checker.
type Options struct {
	// Mirrored reports whether a repository is a cache of another registry. In such a repository,
	// only gates are enforced. If Mirrored is nil, no repository is mirrored.
	Mirrored func(repository string) bool
	// IsProxy means that the registry caches a single upstream, so every enforced rule is a gate.
	IsProxy bool
	// Withheld reports whether a newer copy of the registry has withdrawn the approved exception
	// with the given ID. It may be nil.
	Withheld func(id string) bool
	// Now returns the time. The default is time.Now.
	Now func() time.Time
}

// Checker applies pull rules. It is safe for concurrent use.
type Checker struct {
	opt      Options
	images   *images.Store
	scans    *scans.Store
	verifier *signatures.Verifier
	config   atomic.Pointer[configuration]
	history  history

	// signedIndexes speeds up the search for a signature. It maps an image to the signed parent
	// index that the image's last check found, so that the next check can try that index first.
	signedIndexes memo.Cache[manifestKey, digest.Digest]
	// entries caches whether a given index lists a given manifest.
	entries memo.Cache[indexEntry, bool]
	fixable memo.Cache[scanKey, []vulnerability]
	// disguises holds the results of disguiseOf that depend only on the content.
	disguises memo.Cache[digest.Digest, disguise]
	// scanned holds the repositories without unscanned images. It maps each name to the
	// repository's fingerprint when it was examined.
	scanned memo.Cache[string, string]
	// tolerated holds the results of toleratedIn, by repository.
	tolerated   memo.Cache[string, toleratedImages]
	scanChanges *images.Fingerprinter
	decoding    ctxlock.Mutex // held while a scan report is decoded
}

type manifestKey struct {
	repository string
	digest     digest.Digest
}

type indexEntry struct{ index, child digest.Digest }

// configuration holds the rules together with the keys that they name, so that a reload replaces
// both at once.
type configuration struct {
	rules   *policy.Rules
	trust   *signature.TrustStore
	signers map[*policy.PullRule]*signature.TrustStore
}

// rulesFor returns the rules that apply to a pull.
func (c *configuration) rulesFor(p Pull) []*policy.PullRule {
	return slices.DeleteFunc(c.rules.PullRules(p.Repository), func(r *policy.PullRule) bool { return p.MayScan || c.rules.Exempts(r, p.User) })
}

// New returns a Checker without rules. It does no I/O.
func New(store *images.Store, opt Options) *Checker {
	if opt.Mirrored == nil {
		opt.Mirrored = func(string) bool { return false }
	}
	if opt.Withheld == nil {
		opt.Withheld = func(string) bool { return false }
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	c := &Checker{opt: opt, images: store, scans: scans.New(store), verifier: signatures.NewVerifier(store, opt.Now), decoding: ctxlock.New()}
	c.history.stuck = make(map[string]stuckPull)
	c.signedIndexes.Capacity = 30_000
	c.entries.Capacity = 30_000
	c.fixable.Capacity = 200_000
	c.disguises.Capacity = 30_000
	c.scanned.Capacity = 200_000
	c.tolerated.Capacity = 200_000
	c.scanChanges = store.NewFingerprinter(db.ScansList)
	c.Configure(&policy.Rules{}, nil)
	return c
}

// Configure replaces the rules and the trusted keys for subsequent checks.
func (c *Checker) Configure(rules *policy.Rules, trust *signature.TrustStore) {
	config := &configuration{rules, trust, make(map[*policy.PullRule]*signature.TrustStore)}
	for i := range rules.Pull {
		config.signers[&rules.Pull[i]] = trust.Only(rules.Pull[i].Signers)
	}
	c.config.Store(config)
}

// Trust returns all keys and CAs that were passed to Configure.
func (c *Checker) Trust() *signature.TrustStore { return c.config.Load().trust }

// HasRules reports whether any pull rule is configured.
func (c *Checker) HasRules() bool { return len(c.config.Load().rules.Pull) > 0 }

// Status says what a violation means for clients.
type Status string

// The values of Status appear in JSON and in metric labels.
const (
	Refused   Status = "refused"   // pulls are refused
	Undecided Status = "undecided" // pulls fail until the check can be completed
	Upcoming  Status = "upcoming"  // pulls will be refused at Violation.From
	Reported  Status = "reported"  // pulls would fail if the rule were enforced
)

// Statuses lists all values of Status, the most severe first.
var Statuses = []Status{Refused, Undecided, Upcoming, Reported}

// Violation describes a reason why an image does not satisfy a pull rule, for a client that is not
// exempt.
type Violation struct {
	Rule string `json:"rule"`
	// Pulls get 403 if it is refused, and 503 if it is undecided. Otherwise they still succeed.
	Status Status `json:"status" jsonschema:"enum=refused,enum=undecided,enum=upcoming,enum=reported"`
	// When the violation will begin. Absent if it has begun.
	From time.Time `json:"from,omitzero"`
	// Reason explains the violation to users, in a clause such as "it is not signed by release",
	// where "it" is the image and "release" is a signer.
	Reason string `json:"reason"`
	// The image is a cached index, and the status applies only to the platforms that violate the
	// rule.
	ByPlatform bool `json:"by_platform,omitempty"`
	// The cache lacks a signature. A pull asks upstream for one, and may then succeed.
	AsksUpstream bool `json:"asks_upstream,omitempty"`
	// Platforms and Vulnerabilities are a short form of Reason, for use in tables. Vulnerabilities
	// lists the IDs that Reason names. If the image is an index, Platforms lists the affected
	// platforms. Both may be empty.
	Platforms       []string `json:"-"`
	Vulnerabilities []string `json:"-"`
	// HasApprovers is true if the rule's approvers can add an exception.
	HasApprovers bool `json:"-"`
	// HasExempt is true if the rule exempts some clients.
	HasExempt bool `json:"-"`
	// Excepted is true if an exception tolerates the image until From.
	Excepted bool `json:"-"`
	// LacksSignature is true if a further signature could end the violation.
	LacksSignature bool `json:"-"`
	// Missing is the content without which a gate cannot decide.
	Missing Missing `json:"-"`
	// Unscanned lists the images that were never scanned, if nothing else causes the violation.
	Unscanned []digest.Digest `json:"-"`
	// Err is the storage error that prevented a decision, or nil. It is only for the log.
	Err error `json:"-"`
}

// Refuses reports whether the violation makes a pull fail now.
func (v Violation) Refuses() bool { return v.Status == Refused || v.Status == Undecided }

// AwaitedScans returns the images whose first scans could end all violations that block a pull. It
// returns nil if the pull is refused for another reason too.
func AwaitedScans(violations []Violation) (unscanned []digest.Digest) {
	for _, v := range violations {
		if !v.Refuses() {
			continue
		}
		if len(v.Unscanned) == 0 {
			return nil
		}
		unscanned = append(unscanned, v.Unscanned...)
	}
	slices.Sort(unscanned)
	return slices.Compact(unscanned)
}

// VulnerabilityIDs returns v.Vulnerabilities without the phrase that stands for further IDs.
func (v Violation) VulnerabilityIDs() []string {
	return v.Vulnerabilities[:min(len(v.Vulnerabilities), maxNamed)]
}

// Pull describes a request for a manifest.
type Pull struct {
	Repository string
	Tag        string // "" for a pull by digest
	Manifest   *images.Manifest
	// User identifies the client, for rules that exempt certain users. The zero value stands for a
	// client that is not exempt from any rule.
	User policy.User
	// MayPush is true if the client may push to the repository. Such a client may pull any Helm
	// chart by digest despite the rules, because "helm push" uploads a chart by digest and then
	// downloads its manifest in order to tag it.
	MayPush bool
	// MayScan is true if the client has the scan permission, which exempts it from all rules.
	MayScan bool
	// ByPlatform makes a gate judge an index without the scans of its platforms, because the
	// client's next request is judged too. The cache knows only the platforms that were requested.
	// A platform that the index embeds needs no request, so it is judged with the index.
	ByPlatform bool
	// Within, if positive, makes Check also return the violations that will begin within this
	// period from now.
	Within time.Duration
}

// Check returns the violations of the rules that apply to a pull, the most severe first. A failure
// of the storage is reported as a violation too, so that a caller cannot allow a pull that was not
// checked.
func (c *Checker) Check(ctx context.Context, p Pull) (list []Violation) {
	config := c.config.Load()
	rules := config.rulesFor(p)
	if len(rules) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if unstored := c.checkStored(ctx, rules, p); unstored != nil {
		return unstored
	}
	now := c.opt.Now()
	var failures []failure
	for _, rule := range rules {
		k := &check{Checker: c, repository: p.Repository, rule: c.applied(rule, p.Repository), now: now, horizon: now.Add(p.Within)}
		k.inGate = c.isGate(rule, p.Repository)
		if len(rule.Signers) > 0 {
			failures = append(failures, k.signature(ctx, config.signers[rule], p.Manifest.Digest)...)
		}
		if rule.LimitsSeverity() {
			failures = append(failures, k.severity(ctx, p.Manifest, k.inGate && p.ByPlatform)...)
		}
	}
	if len(failures) == 0 {
		return nil
	}
	exempt, err := c.isExempt(ctx, p)
	if exempt {
		return nil
	}
	for _, f := range failures {
		if err != nil {
			f.err = err
			f.unscanned = nil
		}
		list = append(list, f.violation(now))
	}
	slices.SortStableFunc(list, bySeverity)
	return list
}

// check holds the state for applying one rule to one pull.
type check struct {
	*Checker
	repository string
	rule       *policy.PullRule
	inGate     bool // the rule is a gate in this repository
	// now is the time of the check. Failures that will begin after horizon are ignored.
	now, horizon time.Time
	// complete and completeErr hold the result of completeRule.
	complete    *policy.PullRule
	completeErr error
}

// failure is a requirement of a rule that an image does not meet.
type failure struct {
	rule   *policy.PullRule
	from   time.Time // when the image stops meeting the requirement
	reason string
	err    error // the error that prevented checking the requirement, or nil

	excepted       bool // from is the expiry of an exception
	lacksSignature bool
	missing        Missing
	unscanned      []digest.Digest

	// If the failure is due to vulnerabilities, these fields list the affected platforms of an
	// index, and the IDs of the vulnerabilities.
	platforms       []string
	vulnerabilities []string
}

// undecided is the error for a check that cannot be completed because of the image itself, for
// example because the image has not been scanned yet. Unlike the text of a storage error, its text
// is shown to clients.
type undecided string

func (e undecided) Error() string { return string(e) }

const errTooDeep = undecided("its indexes are nested too deeply to be checked")

// fail applies the rule's exceptions to the failure f: if an exception covers the manifest d, the
// failure begins only when the exception expires. It returns the failure as a one-element slice, or
// nil if the failure begins after k.horizon, the latest time that the caller cares about.
func (k *check) fail(ctx context.Context, d digest.Digest, f failure) []failure {
	if f.from.After(k.horizon) {
		return nil
	}
	exception, err := k.imageException(ctx, d)
	f.rule = k.rule
	if exception.Until.After(f.from) {
		f.from = exception.Until
		f.excepted = true
	}
	if f.from.After(k.horizon) {
		return nil
	}
	if f.err == nil {
		f.err = err
	}
	return []failure{f}
}

// imageException returns the rule's longest exception for a manifest, or for an index that lists
// the manifest. An exception for an index must cover the images that the index lists, because a
// client that pulls the index pulls one of these images next. The result is valid even with an
// error, which means that there may be a longer exception.
func (k *check) imageException(ctx context.Context, d digest.Digest) (longest policy.Exception, _ error) {
	mayApply := func(e policy.Exception) bool {
		return e.IsForImage() && e.Until.After(k.now) && e.AppliesTo(k.repository)
	}
	rule, readErr := k.completeRule(ctx)
	if !slices.ContainsFunc(rule.Exceptions, mayApply) {
		return longest, readErr
	}
	for ancestor, err := range k.lineage(ctx, k.repository, d) {
		if err != nil {
			return longest, err
		}
		if e := rule.LongestException(k.repository, string(ancestor)); e.Until.After(longest.Until) {
			longest = e
		}
		if longest.Until.After(k.horizon) {
			break
		}
	}
	return longest, readErr
}

func (f *failure) violation(now time.Time) Violation {
	v := Violation{Rule: f.rule.Name, Status: Refused, Reason: f.reason, HasApprovers: f.rule.HasApprovers(), LacksSignature: f.lacksSignature}
	v.HasExempt = len(f.rule.Exempt) > 0
	v.Missing = f.missing
	v.Unscanned = f.unscanned
	if f.err == nil {
		v.Platforms = f.platforms
		v.Vulnerabilities = f.vulnerabilities
	}
	var known undecided
	switch {
	case errors.As(f.err, &known):
		v.Status, v.Reason = Undecided, known.Error()
	case f.err != nil:
		v.Status = Undecided
		v.Reason = "it could not be checked, because the storage failed or is busy"
		v.Err = f.err
	}
	if f.from.After(now) {
		v.Status, v.From = Upcoming, f.from.UTC()
		v.Excepted = f.excepted
	}
	if !f.rule.Enforce {
		v.Status = Reported
	}
	return v
}
