package db

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// ToolStateKey returns the key of a small named value that a tool keeps in the registry's storage,
// such as the progress of an import.
func ToolStateKey(name string) string { return "memory:" + name }

// The functions below return the keys of records and lists. Repository names contain neither ":"
// nor "@", and digests contain no "/", so keys are unique.
//
// In this drawing, R is a repository, T a tag, M a manifest's digest, and B a blob's digest.
// References point down, and back-references point up.
//
//	record                        back-references
//	tag:R:T
//	   |
//	   v
//	manifest:R@M                  users:R@M   tags and indexes in R
//	   |
//	   v
//	member:R@B (the link)         users:R@B   manifests in R
//	   |
//	   v
//	blob:B (stored once)          users:@B    repositories with a link
//
// These lists index the records:
//
//	catalog:                      repositories
//	tags:R, manifests:R           tags and manifests of R
//	referrers:R@M                 manifests whose subject is M
//	review:HOUR:SHARD             reviews that are due in the hour HOUR
//	ledger:SCOPE                  items that count towards a quota

// BlobKey returns the key of a blob's record, which all repositories share.
func BlobKey(d digest.Digest) string                  { return "blob:" + string(d) }
func LinkKey(repo string, d digest.Digest) string     { return "member:" + repo + "@" + string(d) }
func ManifestKey(r string, d digest.Digest) string    { return "manifest:" + r + "@" + string(d) }
func TagKey(repo, tag string) string                  { return "tag:" + repo + ":" + tag }
func UploadKey(id string) string                      { return "upload:" + id }
func ManifestsList(repo string) string                { return "manifests:" + repo }
func TagsList(repo string) string                     { return "tags:" + repo }
func ReferrersList(r string, d digest.Digest) string  { return "referrers:" + r + "@" + string(d) }
func BackrefList(repo string, d digest.Digest) string { return "users:" + repo + "@" + string(d) }
func BlobBackrefList(d digest.Digest) string          { return "users:@" + string(d) }

// CatalogList is the key of the list of repositories. The Python docker-registry 0.9 may have
// stored plain keys such as "repositories" in the same namespace. The trailing colon avoids a
// collision with these keys.
const CatalogList = "catalog:"

// SharedSecretKey is the key of the secret that all registries on the same storage share.
const SharedSecretKey = "secret:"

// algorithms maps each digest algorithm to a one-byte code. Lists store a digest in binary form, as
// the code followed by the hash. This saves space, which matters because a base layer may have a
// million back-references.
var algorithms = map[digest.Algorithm]byte{digest.SHA256: codeSHA256, digest.SHA384: 3, digest.SHA512: 5}

const codeSHA256 = 2

// ValidateDigest is a faster equivalent of d.Validate. It avoids a regular expression match for
// valid SHA-256 digests, which matters because nearly every operation validates several digests.
func ValidateDigest(d digest.Digest) error {
	if hash, ok := strings.CutPrefix(string(d), "sha256:"); ok && len(hash) == 64 && strings.TrimLeft(hash, "0123456789abcdef") == "" {
		return nil
	}
	return d.Validate()
}

// PackDigest returns the compact binary form in which lists store a digest.
func PackDigest(d digest.Digest) string {
	hash, err := hex.DecodeString(d.Encoded())
	if code, ok := algorithms[d.Algorithm()]; ok && err == nil {
		return string([]byte{code}) + string(hash)
	}
	return "\x00" + string(d) // an algorithm without a one-byte code, so keep the digest as text
}

// UnpackDigest converts the compact binary form in which lists store a digest (see PackDigest) back
// into a digest.
func UnpackDigest(s string) (digest.Digest, error) {
	if s != "" && s[0] == 0 {
		d := digest.Digest(s[1:])
		return d, d.Validate()
	}
	// This is a fast path for SHA-256, because building a report can unpack millions of digests. It
	// avoids the loop over the map below, and allocates only the result.
	if len(s) == 1+sha256.Size && s[0] == codeSHA256 {
		text := append(make([]byte, 0, 80), "sha256:"...)
		return digest.Digest(hex.AppendEncode(text, []byte(s[1:]))), nil
	}
	for algorithm, code := range algorithms {
		if s != "" && s[0] == code && len(s)-1 == algorithm.Size() {
			return digest.NewDigestFromBytes(algorithm, []byte(s[1:])), nil
		}
	}
	return "", fmt.Errorf("invalid digest in a list: %d bytes", len(s))
}

// Each entry of a BackrefList names either a manifest or a tag that refers to the list's object.
// The entry's name begins with one of these prefixes, to tell the two kinds apart.
const (
	manifestBackrefPrefix = "m"
	TagBackrefPrefix      = "t"
)

func ManifestBackref(d digest.Digest) string { return manifestBackrefPrefix + PackDigest(d) }
func TagBackref(tag string) string           { return TagBackrefPrefix + tag }

// ParseBackref decodes the name of a back-reference. On success, it returns either a manifest's
// digest or a tag, and leaves the other result empty.
func ParseBackref(name string) (manifest digest.Digest, tag string, err error) {
	if tag, ok := strings.CutPrefix(name, TagBackrefPrefix); ok {
		return "", tag, nil
	}
	packed, ok := strings.CutPrefix(name, manifestBackrefPrefix)
	if !ok {
		return "", "", fmt.Errorf("back-reference %q names neither a manifest nor a tag", name)
	}
	manifest, err = UnpackDigest(packed)
	return manifest, "", err
}

// OriginKey is the key of the record that names the upstream registry of a mirror. In a registry
// that accepts pushes, the record is missing or empty.
const OriginKey = "origin:"

// AttrLegacyUpstream is an attribute of the record with the key OriginKey. If the storage served as
// a mirror before it accepted pushes, the attribute names the upstream registry of that mirror.
const AttrLegacyUpstream = "former"

// BlocksList is the key of the list of this registry's own blocks.
const BlocksList = "blocks:"

// FollowedBlocksList is the key of the list of the blocks that a follower has adopted from its
// sources.
const FollowedBlocksList = "followed-blocks:"

// DelayedList is the key of the list in which a mirror tracks its delayed tags. A delayed tag keeps
// serving its old digest for a while after it has moved upstream. The list holds the digests that
// these tags serve or are waiting to serve. Package delay defines its entries.
const DelayedList = "delayed:"

// PulledList returns the key of the list that records when each manifest of a repository was last
// pulled. The recorded times may be up to PulledPrecision too early.
func PulledList(repo string) string { return "pulled:" + repo }

// PulledPrecision is the resolution of recorded pull times. The last pull may be up to this much
// later than its recorded time.
const PulledPrecision = 24 * time.Hour

// PullCountsKey returns the key of the record with a repository's pulls on each day. Package
// pullcounts defines its content.
func PullCountsKey(repo string) string { return "pull-counts:" + repo }

// MirroredList is the key of the list of all manifests and blobs that were fetched from upstream
// registries, with their sizes. QuotaItem.Entry returns the name of each entry. The timestamp of a
// manifest's entry is the time of the manifest's last pull.
const MirroredList = "mirrored:"

// PrivateList is the key of the list of the mirrored repositories whose cached content may be
// private. Package mirror defines its entries.
const PrivateList = "private:"

// WithdrawnList is the key of the list of the cached images that upstream no longer serves. Package
// withdrawn defines its entries.
const WithdrawnList = "withdrawn:"

// AbsentList returns the key of the list of the attachments that a mirrored repository's upstream
// does not have. Package mirror defines its entries.
func AbsentList(repo string) string { return "absent:" + repo }

func RemovalKey(repository string) string { return "removal:" + repository }

func RemovedList(repository, id string) string { return "removed:" + repository + "@" + id }

// CollectorCursorKey is the key of the record that stores how far the garbage collector has
// progressed.
const CollectorCursorKey = "review:cursor"

// BallotKey returns the key of the Paxos state that decides which manifest an immutable tag points
// to.
func BallotKey(repo, tag string) string { return "ballot:" + repo + ":" + tag }

// CollectorLeaseKey is the key of the lease that a registry takes before it collects garbage.
const CollectorLeaseKey = "review:lease"

// OwnerKey returns the key of the record that names the source registry from which a followed
// repository is replicated.
func OwnerKey(repository string) string { return "source:" + repository }

// FollowedList is the key of the list of repositories that are, or once were, replicated from a
// source registry. Renewing the timestamp of an entry tells the follower to compare that repository
// with the source again. Operator commands use this after they change a repository.
const FollowedList = "followed:"

// ImportedList is the key of the list of repositories into which an export was imported. The Size
// field of an entry holds the time of the newest export that was imported into the repository, in
// nanoseconds since 1970.
const ImportedList = "imported:"

// PurgedList is the key of the list of manifests and blobs that an operator has purged. The name of
// an entry is the key of the purged record. The entry stays even if the content is pushed again.
//
// Earlier releases did not write this list. images.Store.ListEarlierPurges adds their purges, and
// then appends a fence to mark the list as complete.
const PurgedList = "purged:"

// RetentionPauseKey is the key of the record whose Mtime is when retention was last paused.
const RetentionPauseKey = "retention-pause:"

// DowntimeKey is the key of the record whose attributes are the timers of package clockguard. Its
// content is the start of the last downtime, in the format of RFC 3339.
const DowntimeKey = "downtime:"

// UntaggedList returns the key of the list that records when retention first found each manifest of
// a repository untagged.
func UntaggedList(repo string) string { return "untagged:" + repo }

// RunningList is the key of the list that records which images are running in each environment.
// Package running defines its entries.
const RunningList = "running:"

// ExceptionsList and WithdrawalsList are the keys of the lists of approved exceptions to pull
// rules, and of their withdrawals. Package exceptions defines their entries.
const (
	ExceptionsList  = "exceptions:"
	WithdrawalsList = "exception-withdrawals:"
)

// TeamsList is the key of the list of teams and their members, which package teams defines. Its
// entries end through RevocationsList.
const TeamsList = "teams:"

// TeamRetentionList is the key of the list of the teams' own retention rules, which package
// teamretention defines. Its entries end through RevocationsList.
const TeamRetentionList = "team-retention:"

// TeamImmutableList and TeamWebhooksList are the keys of the lists of the teams' own immutability
// rules and webhooks, which package teamlist defines. Their entries end through RevocationsList.
const (
	TeamImmutableList = "team-immutable:"
	TeamWebhooksList  = "team-webhooks:"
)

// AccountsList is the key of the list of accounts. RevocationsList holds the IDs of revoked tokens,
// and of the entries of accounts that have ended. Packages accounts and tokens define the entries.
const (
	AccountsList    = "accounts:"
	RevocationsList = "token-revocations:"
)

// SignOutAllKey is the key of the record whose Mtime is when all web sessions were last ended.
const SignOutAllKey = "signout:"

// TokensList is the key of the list of access tokens.
const TokensList = "tokens:"

// FollowStatusKey returns the key under which the follower of a source registry stores its lease
// and its status.
func FollowStatusKey(source string) string { return "follower:" + source }

// FollowProbeKey is the key of a random value with which a follower detects that it was configured
// to replicate from itself. See images.Store.NewProbe.
const FollowProbeKey = "follow-probe"

// FollowDifferencesList returns the key of the list of the differences between this registry and a
// source registry that it replicates from. An operator can acknowledge these differences.
func FollowDifferencesList(source string) string { return "differences:" + source }

// FollowChangesList returns the key of the list of tags that a source registry has moved or
// deleted. The follower records in that list whether each change is allowed, or must wait for an
// operator's confirmation.
func FollowChangesList(source string) string { return "changes:" + source }

// These lists hold the day of last use of each token and each account.
const (
	TokenUsesList   = "token-uses:"
	AccountUsesList = "account-uses:"
)
