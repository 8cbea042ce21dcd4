package follow

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// These constants limit how much data the follower accepts from a source.
const (
	maxRepositories = 200_000
	maxResponse     = 32 << 20 // the maximum size of a response in bytes, enough for a list of 200,000 tags
	// smallResponse is the size limit, in bytes, for responses that are read concurrently.
	// Repositories with longer tag lists are compared one at a time.
	smallResponse = 1 << 20
	// bytesPerValue limits the number of JSON values in a response to the size limit divided by
	// bytesPerValue. Without this limit, a response with many tiny values would take too much
	// memory to decode.
	bytesPerValue = 32
	maxVia        = 16 // the maximum number of registries in a chain of followers
	maxID         = 64 // the maximum length of a registry ID or of a fingerprint, in bytes
)

// source reads a registry. It uses the extension endpoints if the registry has them: these are the
// paths below _elliptics/follow, which an elliptics-registry serves for its followers. Otherwise it
// uses only the OCI distribution API.
type source struct {
	*remote.Client
	extended bool   // whether the last listing of the source found the extension endpoints
	id       string // the registry ID in the last listing; "" if it is unknown
	// probe is the random value that the source reported in its last listing. Follower.checkNotSelf
	// uses it to detect that the source is this very registry.
	probe string
	// offersDeltas says whether the last listing announced deltas in a known format.
	offersDeltas bool
	// denylistVersion is images.Summary.Blocks of the last listing.
	denylistVersion string
	// unlistable holds the configured patterns that the last listing has left out, with the causes.
	unlistable map[string]error
}

func newSource(opt remote.ClientOptions) (*source, error) {
	opt.Header = http.Header{images.FollowerHeader: {"1"}}
	client, err := remote.NewClient(opt)
	return &source{Client: client}, err
}

// list returns the repositories that the source offers to this registry. follower is this
// registry's ID. The Via field of each result ends with the source's ID.
//
// If the source lacks the extension endpoints, the results have only names, which list does not
// validate. If no pattern has a wildcard, the patterns themselves are the names. If there is a
// wildcard, or there are no patterns, list reads the source's catalog.
func (s *source) list(ctx context.Context, follower string, patterns []string) ([]images.RepositorySummary, error) {
	s.unlistable = nil
	list, err := s.summary(ctx, follower)
	if status := statusOf(err); status/100 != 4 && !errors.Is(err, errMalformed) || status == http.StatusTooManyRequests {
		s.extended = s.extended || err == nil
		return list, err
	}
	names, parents := splitPatterns(patterns)
	if len(patterns) == 0 || len(names) < len(patterns) {
		found, err := s.catalog(ctx, patterns, parents)
		if err != nil {
			return nil, err
		}
		names = append(names, found...)
	}
	s.extended = false
	s.offersDeltas = false
	s.denylistVersion = ""
	s.id = ""
	list = make([]images.RepositorySummary, len(names))
	for i, name := range names {
		list[i].Name = name
	}
	return list, nil
}

// catalog lists the source's repositories, or at least those below the parents of the patterns. If
// only some of the patterns cannot be listed, it records them in s.unlistable.
func (s *source) catalog(ctx context.Context, patterns, parents []string) ([]string, error) {
	names, err := s.Repositories(ctx, parents...)
	incomplete, isIncomplete := errors.AsType[*remote.ParentsError](err)
	if !isIncomplete {
		return names, explainListing(err)
	}
	unlistable := make(map[string]error)
	for _, pattern := range patterns {
		parent, _ := parentOf(pattern)
		cause := incomplete.Causes[parent]
		if refusal, ok := errors.AsType[*remote.Error](cause); ok && refusal.IsLoginRefused() {
			return nil, explainListing(cause)
		}
		if cause != nil {
			unlistable[pattern] = cause
		}
	}
	if !slices.ContainsFunc(patterns, func(pattern string) bool { return unlistable[pattern] == nil }) {
		return nil, explainListing(err)
	}
	s.unlistable = unlistable
	return names, nil
}

// explainListing adds the remedy to an error of remote.Client.Repositories, which may be nil.
func explainListing(err error) error {
	switch refusal, ok := errors.AsType[*remote.Error](err); {
	case ok && refusal.Status == http.StatusUnauthorized:
		return fmt.Errorf("the source refuses the login: %w; check the username and the password, "+
			"and if they are right, list repositories without wildcards", refusal)
	case errors.Is(err, remote.ErrNoCatalog):
		return fmt.Errorf("%w; check the login, or list repositories without wildcards", err)
	}
	return err
}

// listingError returns why the last listing may have left out a repository, or nil.
func (s *source) listingError(repository string) error {
	for pattern, cause := range s.unlistable {
		if (policy.Patterns{pattern}).Match(repository) {
			return cause
		}
	}
	return nil
}

// parentOf returns the fixed parent path of a pattern with a wildcard, such as "shop" for "shop/*".
func parentOf(pattern string) (parent string, hasWildcard bool) {
	i := strings.IndexAny(pattern, `*?[{\`)
	if i < 0 {
		return "", false
	}
	return path.Dir(pattern[:i]), true
}

// splitPatterns separates plain names from patterns with wildcards, whose parents it returns. It
// returns no parents at all if any pattern has a wildcard in its first component, because that
// pattern can match anywhere.
func splitPatterns(patterns []string) (names, parents []string) {
	for _, pattern := range patterns {
		if parent, hasWildcard := parentOf(pattern); hasWildcard {
			parents = append(parents, parent)
		} else {
			names = append(names, pattern)
		}
	}
	if slices.ContainsFunc(parents, func(parent string) bool { return images.CheckRepository(parent) != nil }) {
		return names, nil
	}
	return names, parents
}

// errMalformed means that an extension endpoint has responded with something other than the
// expected document. Some registries send their web page for every unknown path.
var errMalformed = errors.New("the source's response is malformed")

func (s *source) summary(ctx context.Context, follower string) (list []images.RepositorySummary, err error) {
	for last, pages := "", 0; ; pages++ {
		var page images.Summary
		err := s.get(ctx, "", "summary", url.Values{"follower": {follower}, "last": {last}}, maxResponse, &page)
		if err != nil {
			return nil, err
		}
		if page.Repositories == nil {
			return nil, errMalformed
		}
		if len(page.Registry) > maxID {
			return nil, errMalformed
		}
		s.id, s.probe = page.Registry, page.Probe
		s.denylistVersion = page.Blocks
		s.offersDeltas = slices.Contains(page.DeltaVersions, delta.Version)
		for _, r := range page.Repositories {
			r.Via = append(r.Via, page.Registry)
			if len(r.Via) > maxVia || len(r.Fingerprint)+len(strings.Join(r.Via, "")) > maxID*(1+len(r.Via)) {
				return nil, fmt.Errorf("the summary of %.255q is too large", r.Name)
			}
			if images.CheckRepository(r.Name) == nil && !slices.Contains(r.Via[:len(r.Via)-1], follower) {
				list = append(list, r)
			}
		}
		switch {
		case page.Next == "":
			return list, nil
		case page.Next <= last || len(list) > maxRepositories || pages > maxRepositories/1000:
			return nil, fmt.Errorf("the summary does not end, or has more than %d repositories", maxRepositories)
		}
		last = page.Next
	}
}

// inventory lists the tags of a repository, or fails with images.ErrNameUnknown. If the source is
// not an elliptics-registry, the result has only the names of the tags, sorted as version numbers
// (see remote.SortByPush). limit is the maximum size of the list in bytes. For a larger list,
// inventory fails with remote.ErrTooLong or jsonlimit.ErrTooManyValues.
func (s *source) inventory(ctx context.Context, repository string, limit int) (inventory images.Inventory, err error) {
	if s.extended {
		err := s.get(ctx, repository, "inventory", nil, limit, &inventory)
		if statusOf(err) == http.StatusNotFound {
			err = images.ErrNameUnknown
		} else if err == nil && inventory.Tags == nil {
			err = errMalformed
		}
		return inventory, err
	}
	names, err := s.Tags(ctx, repository)
	if err == nil && len(names) == 0 { // some registries list no tags instead of responding with 404
		err = images.ErrNameUnknown
	} else if maxTags := limit / bytesPerValue / 4; len(names) > maxTags {
		// Accept no more tags than an elliptics-registry could send. Its inventory may contain at
		// most limit/bytesPerValue JSON values, and each tag takes four of them.
		return inventory, fmt.Errorf("%w: the source lists more than %d tags", jsonlimit.ErrTooManyValues, maxTags)
	}
	tags := make([]remote.Tag, len(names))
	for i, name := range names {
		tags[i].Name = name
	}
	remote.SortByPush(tags)
	for _, t := range tags {
		inventory.Tags = append(inventory.Tags, images.TagState{Name: t.Name})
	}
	return inventory, err
}

// tag returns the present state of a tag. Its Digest is "" if the tag does not exist.
func (s *source) tag(ctx context.Context, repository, tag string) (state images.TagState, err error) {
	if !s.extended {
		t, err := s.Resolve(ctx, repository, tag)
		if errors.Is(err, images.ErrManifestUnknown) {
			err = nil
		}
		return images.TagState{Name: tag, Digest: t.Digest, Changed: t.Pushed}, err
	}
	switch err := s.get(ctx, repository, "inventory", url.Values{"tag": {tag}}, smallResponse, &state); {
	case err != nil:
		return state, err
	case state.Name != tag || state.Digest != "" && images.CheckDigest(state.Digest) != nil:
		return state, errMalformed
	}
	return state, nil
}

// isDeleted reports whether the source states that a tag or digest does not exist.
func (s *source) isDeleted(ctx context.Context, repository, reference string) (bool, error) {
	_, err := s.Resolve(ctx, repository, reference)
	if errors.Is(err, images.ErrManifestUnknown) {
		return true, nil
	}
	if errors.Is(err, images.ErrBlocked) {
		return false, nil
	}
	return false, err
}

// get requests one of the endpoints below _elliptics/follow, and decodes the JSON into response.
// limit is the maximum size of the body in bytes. For the summary endpoint, which covers all
// repositories, pass "" as the repository.
func (s *source) get(ctx context.Context, repository, endpoint string, query url.Values, limit int, response any) error {
	body, _, err := s.Get(ctx, repository, path.Join("v2", repository, "_elliptics/follow", endpoint), query, nil, int64(limit))
	if err != nil {
		return err
	}
	if err := jsonlimit.Unmarshal(body, response, limit/bytesPerValue); err != nil {
		return fmt.Errorf("%w: %w", errMalformed, err)
	}
	return nil
}

// statusOf returns the HTTP status that caused an error, or 0.
func statusOf(err error) int {
	if e, ok := errors.AsType[*remote.Error](err); ok {
		return e.Status
	}
	return 0
}
