package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// attestationInterval is how often the pulls of one manifest start a search for missing
	// attestations. It also limits each search, and is the pause after a rate limit.
	attestationInterval = 10 * time.Minute
	// maxRemembered is the capacity of Mirror.attestationsQueued and of pullOrder.
	maxRemembered = 10_000
	// optionalKey is the key in upstream.backoffs that pauses the requests that no client needs.
	optionalKey = "optional"
)

// queueAttestations schedules fetchAttestations for a pulled manifest. It does no I/O.
func (m *Mirror) queueAttestations(repository string, d digest.Digest) {
	key := repository + "@" + string(d)
	if last, _ := m.attestationsQueued.Get(key); time.Since(last) >= attestationInterval {
		m.attestationsQueued.Put(key, time.Now(), 1)
		m.attestations.add(repository, d)
	}
}

// fetchAttestations stores the attestations of the cached platforms of an index. d is the index, or
// one of its platforms.
func (m *Mirror) fetchAttestations(ctx context.Context, repository string, d digest.Digest) error {
	ctx, cancel := context.WithTimeout(ctx, attestationInterval)
	defer cancel()
	index, err := m.cachedIndexOf(ctx, repository, d)
	if err != nil {
		return err
	}
	if index == nil || m.cache.isPushed(index) {
		return nil
	}
	var failures []error
	for _, e := range entriesOf(index) {
		if e.attests == "" || !m.hasSpareRequests() {
			continue
		}
		if _, err := m.cache.manifest(ctx, repository, e.attests); err != nil {
			continue
		}
		err := m.fetchAttestation(ctx, repository, e.digest)
		m.pauseIfLimited(err)
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// cachedIndexOf returns d if it is an index, or else the newest index that lists it, or nil.
func (m *Mirror) cachedIndexOf(ctx context.Context, repository string, d digest.Digest) (*images.Manifest, error) {
	manifest, err := m.cache.manifest(ctx, repository, d)
	if err != nil {
		return manifest, err
	}
	if db.IsIndex(manifest.MediaType) {
		return manifest, nil
	}
	parent, err := m.Parent(ctx, m.cache.name(repository), d)
	if err != nil {
		return nil, err
	}
	if parent == "" {
		return nil, nil
	}
	return m.cache.manifest(ctx, repository, parent)
}

// hasSpareRequests reports whether upstream works, and has at least half of its pull limit left.
func (m *Mirror) hasSpareRequests() bool {
	isPaused, _ := m.up.isBackingOff(optionalKey)
	limit, isLimited := m.up.ReportedLimit()
	isScarce := isLimited && limit.Remaining < limit.Total/2
	return !isPaused && !isScarce
}

// pauseIfLimited makes hasSpareRequests false for a while if err comes from a rate limit.
func (m *Mirror) pauseIfLimited(err error) {
	if failed, ok := errors.AsType[*remote.Error](err); ok && failed.IsLimit() {
		m.up.backOffKey(optionalKey, attestationInterval)
	}
}

// fetchAttestation stores an attestation with its referrers. It requests only what is missing.
func (m *Mirror) fetchAttestation(ctx context.Context, repository string, d digest.Digest) error {
	if err := m.complete(ctx, repository, d); err != nil {
		return err
	}
	referrers, _, err := m.cache.referrers(ctx, repository, d, "", "", maxReferrers)
	if err == nil && len(referrers) == 0 && !m.isAbsent(ctx, repository, referrersOf(d)) {
		referrers, _, err = m.Referrers(ctx, repository, d, "", "", maxReferrers)
	}
	if err != nil {
		return err
	}
	for _, r := range referrers {
		if err := m.complete(ctx, repository, r.Digest); err != nil {
			return err
		}
	}
	return nil
}

// maxStatement limits the size of each blob of an attestation, in bytes. SBOMs can be large.
const maxStatement = 128 << 20

// complete stores a manifest with its blobs. It counts no hits if they are all cached.
func (m *Mirror) complete(ctx context.Context, repository string, d digest.Digest) error {
	manifest, err := m.cache.manifest(ctx, repository, d)
	if errors.Is(err, images.ErrManifestUnknown) {
		manifest, err = m.manifest(ctx, repository, d)
	}
	if err != nil {
		return err
	}
	isCached, err := m.hasBlobs(ctx, repository, manifest)
	if err != nil {
		return err
	}
	if isCached {
		return nil
	}
	return m.fetchBlobs(ctx, repository, manifest, maxStatement)
}

// isUnusedAttestation reports whether e is an attestation that no client has pulled.
func (m *Mirror) isUnusedAttestation(ctx context.Context, repository string, e indexEntry) bool {
	if e.attests == "" {
		return false
	}
	pullTimes, err := m.PullTimes(ctx, m.cache.name(repository))
	return err == nil && pullTimes.Of(e.digest).IsZero()
}
