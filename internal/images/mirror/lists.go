package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

const (
	// maxList limits the size of a list in bytes. maxPages limits the number of pages in a list.
	maxList  = 8 << 20
	maxPages = 1000
	// maxNames limits the number of names in a list. maxValues limits the number of JSON values in a manifest or a
	// page of referrers. The limits are needed because a few bytes of JSON can decode into a large struct.
	maxNames  = 1_000_000
	maxValues = 150_000
	// maxListedReferrers limits the number of referrers that are listed for one manifest.
	maxListedReferrers = 50_000
	// listTTL is how long a list is cached, so that a client can page through it.
	listTTL = 10 * time.Second
)

// cachedList holds the list that was requested most recently. Upstream registries differ in how they order and page
// lists, so the mirror reads the whole list and pages it itself.
type cachedList struct {
	mu   sync.Mutex
	key  string
	at   time.Time
	list any
}

// fetchList returns the cached list for a key. If that list is not cached, it calls the function that the caller
// passes, and caches the result.
func fetchList[T any](ctx context.Context, m *Mirror, limit time.Duration, key string, read func(context.Context) ([]T, error)) ([]T, error) {
	r := &m.lastList
	r.mu.Lock()
	if r.key == key && time.Since(r.at) < listTTL {
		defer r.mu.Unlock()
		return r.list.([]T), nil
	}
	r.mu.Unlock()
	list, err := m.coalesce(ctx, limit, key, func(ctx context.Context) (any, error) {
		if err := m.readSlots.Acquire(ctx, 1); err != nil {
			return nil, m.up.failed(err)
		}
		defer m.readSlots.Release(1)
		return read(ctx)
	})
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.key, r.at, r.list = key, time.Now(), list
	return list.([]T), nil
}

// incompleteList is the error that is returned together with a tag list that contains only the cached
// tags.
type incompleteList struct{ reason *Error }

func (e *incompleteList) Error() string { return e.reason.Error() }

// Warning returns the text for the response's Warning header.
func (e *incompleteList) Warning() string {
	_, why, _ := e.reason.Failure()
	if errors.Is(e.reason, errBackingOff) {
		why = "the upstream registry " + e.reason.Upstream + " has failed recently and was not contacted again"
	}
	return why + ": the list has only the tags that were pulled here"
}

// cachedTags lists the cached tags. The result ok is false if no tags are cached.
func (m *Mirror) cachedTags(ctx context.Context, repository, after string, n int) (page []string, more, ok bool) {
	if first, _, err := m.cache.tags(ctx, repository, "", 1); err != nil || len(first) == 0 {
		return nil, false, false
	}
	page, more, err := m.cache.tags(ctx, repository, after, n)
	return page, more, err == nil
}

// Tags lists the tags that upstream has, because clients use the list to find new
// versions. If upstream is unavailable, it returns the cached tags together with an error
// that has a Warning method.
func (m *Mirror) Tags(ctx context.Context, repository, after string, n int) (page []string, more bool, err error) {
	repository = m.up.name(repository)
	if err := errors.Join(m.blocked(ctx, repository, "", ""), m.checkNamespace(ctx, repository, images.ErrNameUnknown)); err != nil {
		return nil, false, err
	}
	key, limit := "tags of "+repository, newTagTimeout
	if _, _, ok := m.cachedTags(ctx, repository, "", 1); ok {
		limit = m.knownTagTimeout
	}
	all, err := fetchList(ctx, m, limit, key, func(ctx context.Context) ([]string, error) {
		if _, failed := m.up.isBackingOff(key); failed && limit != newTagTimeout {
			return nil, m.up.failed(errBackingOff)
		}
		if err := m.checkPublic(ctx, repository, images.ErrNameUnknown); err != nil {
			return nil, err
		}
		var all []string
		err := m.up.pages(ctx, repository, "tags/list", func(_ http.Header, content []byte) error {
			tags, err := parseTagList(content)
			all = append(all, tags...)
			return err
		})
		slices.Sort(all)
		return slices.Compact(all), err
	})
	hidden := errors.Is(err, images.ErrNameUnknown)
	var failed *Error
	if errors.As(err, &failed) {
		if page, more, ok := m.cachedTags(ctx, repository, after, n); ok {
			if !errors.Is(failed, errBackingOff) {
				m.up.backOff(key, m.opt.CheckInterval, failed)
			}
			return page, more, &incompleteList{failed}
		}
	}
	switch {
	case hidden, errors.Is(err, errNotFound):
		if !errors.Is(err, errProxyNotFound) && !m.opt.FollowDeletions {
			if page, more, err := m.cache.tags(ctx, repository, after, n); err == nil {
				return page, more, nil // Upstream has deleted the repository, so the cached list is complete.
			}
		}
		if hidden {
			return nil, false, err
		}
		return nil, false, fmt.Errorf("%s: %w in the upstream registry", repository, images.ErrNameUnknown)
	case err != nil:
		return nil, false, err
	}
	page, more = pageAfter(all, after, n, func(tag string) string { return tag })
	return page, more, nil
}

// parseTagList returns the tags in a page of a tag list. If the list is empty, the "tags" field may be null, and
// some registries omit the field. However, JSON with neither "tags" nor "name" is some other document, such as a
// proxy's status message.
func parseTagList(content []byte) (tags []string, err error) {
	var page struct{ Name, Tags json.RawMessage }
	switch err := json.Unmarshal(content, &page); {
	case err != nil:
		return nil, err
	case page.Tags != nil:
		err = jsonlimit.Unmarshal(page.Tags, &tags, maxNames)
		return tags, err
	case page.Name == nil:
		return nil, errors.New("the response is not a list of tags")
	}
	return nil, nil
}

// Referrers merges the referrers that upstream lists with the cached referrers, so that an image can still be
// verified after upstream has deleted the image's signature. If upstream is unavailable and no referrers are cached,
// it returns an error instead of an empty list.
func (m *Mirror) Referrers(ctx context.Context, repository string, d digest.Digest, artifactType string, after digest.Digest, n int) (page []v1.Descriptor, more bool, err error) {
	repository = m.up.name(repository)
	if err := errors.Join(m.blocked(ctx, repository, "", ""), m.checkNamespace(ctx, repository, images.ErrNameUnknown)); err != nil {
		return nil, false, err
	}
	key, limit := "referrers of "+repository+"@"+string(d), newTagTimeout
	cached, moreCached, err := m.cache.referrers(ctx, repository, d, artifactType, after, n)
	nonEmpty := err == nil && len(cached) > 0
	if nonEmpty {
		if active, _ := m.up.isBackingOff(key); active {
			return cached, moreCached, nil
		}
		limit = m.knownTagTimeout
	}
	all, err := fetchList(ctx, m, limit, key, func(ctx context.Context) ([]v1.Descriptor, error) {
		if err := m.checkPublic(ctx, repository, images.ErrNameUnknown); err != nil {
			return nil, err
		}
		return m.up.referrers(ctx, repository, d)
	})
	var failed *Error
	switch {
	case nonEmpty && errors.Is(err, images.ErrNameUnknown):
		return cached, moreCached, nil
	case nonEmpty && errors.As(err, &failed):
		m.up.backOff(key, m.opt.CheckInterval, failed)
		return cached, moreCached, nil
	case err != nil:
		return nil, false, err
	}
	if artifactType != "" {
		all = slices.DeleteFunc(slices.Clone(all), func(r v1.Descriptor) bool { return r.ArtifactType != artifactType })
	}
	page, more = pageAfter(all, string(after), n, func(r v1.Descriptor) string { return string(r.Digest) })
	if nonEmpty && !m.opt.FollowDeletions {
		page, more = sortUnique(append(slices.Clone(page), cached...)), more || moreCached
		page, more = page[:min(n, len(page))], more || len(page) > n
	}
	return page, more, nil
}

// sortUnique sorts referrers by digest and removes duplicates.
func sortUnique(all []v1.Descriptor) []v1.Descriptor {
	slices.SortStableFunc(all, func(a, b v1.Descriptor) int { return cmp.Compare(a.Digest, b.Digest) })
	return slices.CompactFunc(all, func(a, b v1.Descriptor) bool { return a.Digest == b.Digest })
}

// referrersTag returns the tag under which a registry without the referrers API stores the list of referrers. The
// OCI specification calls this the Referrers Tag Schema.
func referrersTag(d digest.Digest) string {
	algorithm, encoded := d.Algorithm().String(), d.Encoded()
	return strings.Map(func(r rune) rune {
		if r == '_' || r == '.' || r == '-' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' {
			return r
		}
		return '-'
	}, algorithm[:min(32, len(algorithm))]+"-"+encoded[:min(64, len(encoded))])
}

// errNoIndex means that the response to a request for referrers is not an index.
var errNoIndex = errors.New("the response is not an image index")

// lacksReferrersAPI reports whether an error shows that a registry lacks the referrers API. Some such registries
// send a web page instead of an error response, or redirect to a web page.
func lacksReferrersAPI(err error) bool {
	var refused *Error
	return errors.Is(err, errNotFound) || errors.Is(err, errNoIndex) || errors.Is(err, errRedirectTarget) ||
		errors.As(err, &refused) && slices.Contains([]int{
			http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotAcceptable, http.StatusNotImplemented,
		}, refused.Status)
}

// pageAfter returns up to n elements of a sorted list, starting after the given name.
func pageAfter[T any](all []T, after string, n int, name func(T) string) (page []T, more bool) {
	from, found := slices.BinarySearchFunc(all, after, func(e T, after string) int { return strings.Compare(name(e), after) })
	if found {
		from++
	}
	to := min(from+n, len(all))
	return all[from:to], to < len(all)
}

// referrers reads all referrers of a digest, ordered by digest, from the API or
// the referrers tag.
func (u *upstream) referrers(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error) {
	all, err := u.referrersFromAPI(ctx, repository, d)
	// A 404 from a proxy means that upstream is down only if the request for the fallback tag fails in the same way.
	down := errors.Is(err, errProxyNotFound)
	if len(all) == 0 && lacksReferrersAPI(err) {
		err = u.pages(ctx, repository, "manifests/"+referrersTag(d), func(_ http.Header, content []byte) error {
			if d.Algorithm().FromBytes(content) == d { // GitLab treats the tag as a digest, and sends the image itself.
				return nil
			}
			return addReferrers(&all, content)
		})
	}
	switch {
	case down && errors.Is(err, errProxyNotFound):
		err = &Error{Upstream: u.url.Host, Status: http.StatusNotFound, Err: err}
	case errors.Is(err, errNotFound):
		err = nil
	}
	all = slices.DeleteFunc(all, func(r v1.Descriptor) bool { return r.Digest.Validate() != nil })
	return sortUnique(all), err
}

// referrersFromAPI reads the pages of the referrers API.
func (u *upstream) referrersFromAPI(ctx context.Context, repository string, d digest.Digest) ([]v1.Descriptor, error) {
	all := []v1.Descriptor{}
	err := u.pages(ctx, repository, "referrers/"+d.String(), func(h http.Header, content []byte) error {
		if t, _, _ := mime.ParseMediaType(h.Get("Content-Type")); t != v1.MediaTypeImageIndex && !isIndex(content) {
			return errNoIndex
		}
		return addReferrers(&all, content)
	})
	return all, err
}

// isIndex reports whether content is an OCI image index. Some servers send an index with a generic Content-Type.
func isIndex(content []byte) bool {
	var index struct {
		SchemaVersion int
		MediaType     string
		Manifests     json.RawMessage
	}
	return json.Unmarshal(content, &index) == nil && index.SchemaVersion == 2 && index.Manifests != nil &&
		(index.MediaType == "" || index.MediaType == v1.MediaTypeImageIndex)
}

// addReferrers appends the entries of an index to a list.
func addReferrers(all *[]v1.Descriptor, content []byte) error {
	var page v1.Index
	err := jsonlimit.Unmarshal(content, &page, maxValues)
	if len(*all)+len(page.Manifests) > maxListedReferrers {
		return jsonlimit.ErrTooManyValues
	}
	*all = append(*all, page.Manifests...)
	return err
}

// nextPage finds the address of the next page in a Link header (RFC 8288).
var nextPage = regexp.MustCompile(`<([^>]+)>\s*;[^,]*rel="?next"?`)

// pages calls the given function for each page of a list. To list the catalog, pass "" as the repository.
func (u *upstream) pages(ctx context.Context, repository, path string, add func(h http.Header, content []byte) error) error {
	name := u.name(repository)
	target, left := u.url.JoinPath("v2", name, path), int64(maxList)
	list := strings.TrimSuffix(path+" of "+repository, " of ")
	for page := 1; page <= maxPages; page++ {
		resp, err := u.send(ctx, http.MethodGet, name, target, http.Header{"Accept": append([]string{"application/json"}, manifestTypes...)})
		if page > 1 && errors.Is(err, errNotFound) { // The caller must not conclude that the list does not exist.
			return u.failed(fmt.Errorf("page %d of %s is missing", page, list))
		}
		if err != nil {
			return err
		}
		content, err := io.ReadAll(io.LimitReader(resp.Body, left+1))
		resp.Body.Close()
		if left -= int64(len(content)); err == nil && left < 0 {
			return &Error{Upstream: u.url.Host, sent: "too long a list", Err: fmt.Errorf("%s is longer than %d bytes", list, maxList)}
		}
		if err != nil {
			return u.failed(err)
		}
		if err := add(resp.Header, content); err != nil {
			e := u.failed(fmt.Errorf("%s: %w", list, err))
			e.sent = describeContent(content, "a list")
			return e
		}
		next := nextPage.FindStringSubmatch(strings.Join(resp.Header.Values("Link"), ", "))
		if next == nil {
			return nil
		}
		link, err := url.Parse(next[1])
		if err != nil {
			return u.failed(err)
		}
		// Use only the link's query. Behind a proxy, upstream may not know its public
		// address.
		at := *target
		at.RawQuery = link.RawQuery
		if at == *target {
			return &Error{Upstream: u.url.Host, sent: "an incomplete list", Err: fmt.Errorf(
				"the Link header on page %d of %s does not lead to another page; check that no proxy removes the query from URLs", page, list)}
		}
		target = &at
	}
	return &Error{Upstream: u.url.Host, sent: "too long a list", Err: fmt.Errorf("%s has more than %d pages", list, maxPages)}
}
