package remote

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
)

const (
	// maxList limits the size of a list in bytes. maxPages limits the number of pages in a list.
	maxList  = 8 << 20
	maxPages = 1000
	// listStart is how many bytes of a tag list show that a repository is readable.
	listStart = 64 << 10
	// largePage is the number of tags that are requested for a page. ECR refuses more.
	largePage = 1000
	// maxNames limits the number of names in a list. maxValues limits the number of JSON values in
	// a manifest or a page of referrers. The limits are needed because a few bytes of JSON can
	// decode into a large struct.
	maxNames  = 1_000_000
	maxValues = 150_000
	// maxListedReferrers limits the number of referrers that are listed for one manifest.
	maxListedReferrers = 50_000
)

// nextPage finds the address of the next page in a Link header (RFC 8288).
var nextPage = regexp.MustCompile(`<([^>]+)>\s*;[^,]*rel="?next"?`)

// pages calls the given function for each page of a list. To list the catalog, pass "" as the
// repository.
func (u *Endpoint) pages(ctx context.Context, repository, path string, add func(h http.Header, content []byte) error) error {
	return u.resumePages(ctx, repository, path, new(cursor), add)
}

// cursor is a position in a paginated list. The zero value is the start.
type cursor struct {
	query string // the URL query that requests the next page
	pages int    // the number of pages read
	bytes int64  // the total size of the pages read
	// keepsPageSize is true if pages are requested exactly as the registry links to them.
	keepsPageSize bool
}

type pageHookKey struct{}

// WithPageHook returns a context with which an Endpoint calls hook after each page of a list.
func WithPageHook(ctx context.Context, hook func()) context.Context {
	return context.WithValue(ctx, pageHookKey{}, hook)
}

// requestPage requests the page at a cursor, and enlarges it if the registry allows that.
func (u *Endpoint) requestPage(ctx context.Context, name, path string, at *cursor) (*http.Response, error) {
	target := u.URL.JoinPath("v2", name, path)
	header := http.Header{"Accept": append([]string{"application/json"}, ManifestTypes...)}
	if larger, ok := enlarge(at.query); ok && path == "tags/list" && !at.keepsPageSize {
		target.RawQuery = larger
		resp, err := u.send(ctx, http.MethodGet, name, target, header)
		if !IsFinal(err) {
			return resp, err
		}
		at.keepsPageSize = true
	}
	target.RawQuery = at.query
	return u.send(ctx, http.MethodGet, name, target, header)
}

// enlarge changes the query of a standard link to request largePage tags. It leaves the first page
// alone, because a registry may obey a requested size without linking to the remaining tags.
func enlarge(query string) (larger string, ok bool) {
	values, err := url.ParseQuery(query)
	size, _ := strconv.Atoi(values.Get("n"))
	if err != nil || !values.Has("last") || size >= largePage {
		return "", false
	}
	values.Set("n", strconv.Itoa(largePage))
	return values.Encode(), true
}

// errLastPage is returned by the callback of Endpoint.pages to skip the remaining pages. The
// reading of the list then ends successfully.
var errLastPage = errors.New("no further pages are needed")

// resumePages is like pages, but starts at a cursor, and advances that cursor after each page.
func (u *Endpoint) resumePages(ctx context.Context, repository, path string, at *cursor, add func(h http.Header, content []byte) error) error {
	name := u.wireName(repository)
	list := strings.TrimSuffix(path+" of "+repository, " of ")
	for page := at.pages + 1; page <= maxPages; page++ {
		resp, err := u.requestPage(ctx, name, path, at)
		if page > 1 && errors.Is(err, ErrNotFound) {
			// Do not return ErrNotFound for a missing later page, because the caller would conclude
			// that the whole list does not exist.
			return u.Failed(fmt.Errorf("page %d of %s is missing", page, list))
		}
		if err != nil {
			return err
		}
		left := maxList - at.bytes
		content, err := io.ReadAll(io.LimitReader(resp.Body, left+1))
		if err == nil && int64(len(content)) > left && path == "tags/list" {
			if short, err := withoutManifests(io.MultiReader(bytes.NewReader(content), resp.Body), left); err == nil {
				content = short
			}
		}
		resp.Body.Close()
		if err == nil && int64(len(content)) > left {
			return &Error{Upstream: u.URL.Host, Sent: "too long a list", Err: fmt.Errorf("%s is longer than %d bytes", list, maxList)}
		}
		if err != nil {
			return u.Failed(err)
		}
		if err := add(resp.Header, content); errors.Is(err, errLastPage) {
			return nil
		} else if err != nil {
			e := u.Failed(fmt.Errorf("%s: %w", list, err))
			e.Sent = describeContent(content, "a list")
			return e
		}
		if hook, ok := ctx.Value(pageHookKey{}).(func()); ok {
			hook()
		}
		next := nextPage.FindStringSubmatch(strings.Join(resp.Header.Values("Link"), ", "))
		if next == nil {
			return nil
		}
		link, err := url.Parse(next[1])
		if err != nil {
			return u.Failed(err)
		}
		// Only the link's query is used for the next request. Its host and path are ignored,
		// because a registry behind a proxy may not know its public address. If the query has not
		// changed, fail instead of requesting the same page again.
		if link.RawQuery == at.query {
			return &Error{Upstream: u.URL.Host, Sent: "an incomplete list", Err: fmt.Errorf(
				"the Link header on page %d of %s does not lead to another page; check that no proxy removes the query from URLs", page, list)}
		}
		at.query = link.RawQuery
		at.pages = page
		at.bytes += int64(len(content))
	}
	return &Error{Upstream: u.URL.Host, Sent: "too long a list", Err: fmt.Errorf("%s has more than %d pages", list, maxPages)}
}

// withoutManifests reads a tag list, and returns it without its JSON field "manifest". Google's
// registries describe every manifest of the repository in that field, so it can be very large.
//
// The result may have at most limit bytes. The skipped field may be larger, as long as each single
// description in it stays within the limit.
func withoutManifests(r io.Reader, limit int64) ([]byte, error) {
	limited := &io.LimitedReader{R: r, N: limit}
	d, kept := json.NewDecoder(limited), make(map[string]json.RawMessage)
	err := eachMember(d, func(name string) error {
		var value json.RawMessage
		if name != "manifest" {
			err := d.Decode(&value)
			kept[name] = value
			limit -= int64(len(name) + len(value))
			return err
		}
		return eachMember(d, func(string) error {
			limited.N = limit
			return d.Decode(&value)
		})
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(kept)
}

// eachMember reads a JSON object from d, and calls read with the name of each member. The function
// read must consume that member's value from d.
func eachMember(d *json.Decoder, read func(name string) error) error {
	start, err := d.Token()
	if err != nil {
		return err
	}
	if start != json.Delim('{') {
		return errors.New("not a JSON object")
	}
	for n := 0; d.More(); n++ {
		token, err := d.Token()
		if n > maxNames {
			err = jsonlimit.ErrTooManyValues
		}
		if name, _ := token.(string); err == nil {
			err = read(name)
		}
		if err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

// Tags returns the tags of a repository, sorted but not validated.
func (u *Endpoint) Tags(ctx context.Context, repository string) ([]string, error) {
	var all []string
	err := u.pages(ctx, repository, "tags/list", func(_ http.Header, content []byte) error {
		tags, err := parseTagList(content)
		all = append(all, tags...)
		return err
	})
	slices.Sort(all)
	return slices.Compact(all), err
}

// parseTagList returns the tags in a page of a tag list. The field "tags" may be null or missing if
// the list is empty. If the field "name" is missing too, parseTagList fails, because the JSON is
// then some other document, such as a proxy's status message.
func parseTagList(content []byte) (tags []string, err error) {
	var page struct{ Name, Tags json.RawMessage }
	switch err := json.Unmarshal(content, &page); {
	case err != nil:
		return nil, err
	case page.Tags != nil:
		err = jsonlimit.Unmarshal(page.Tags, &tags, maxNames)
		// Remove the entries that are not tags: Nexus can list a JSON null, which decodes to "",
		// and Artifactory lists the digests of untagged manifests.
		return slices.DeleteFunc(tags, func(t string) bool { return t == "" || digest.Digest(t).Validate() == nil }), err
	case page.Name == nil:
		return nil, errors.New("the response is not a list of tags")
	}
	return nil, nil
}

// Readable checks that a repository can be read, by requesting a tag list with at most one entry.
func (u *Endpoint) Readable(ctx context.Context, repository string) error {
	resp, err := u.do(ctx, "GET", repository, "tags/list", map[string][]string{"n": {"1"}}, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	// Google's registries ignore n, and describe every manifest, so read only the list's start.
	start, err := io.ReadAll(io.LimitReader(resp.Body, listStart))
	if err != nil {
		return u.Failed(err)
	}
	var list struct{ Tags []string }
	err = json.NewDecoder(bytes.NewReader(start)).Decode(&list)
	continues := len(start) == listStart && errors.Is(err, io.ErrUnexpectedEOF)
	if err != nil && !continues {
		return u.sentInstead(describeContent(start, "a list"))
	}
	return nil
}
