package web

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// SearchPage describes a page of search results from the repositories that the user may pull.
type SearchPage struct {
	Search string `json:"search"`
	search.Results
	// The hits, each with its assessment.
	//
	// The field shadows Results.Hits.
	Hits    []SearchHit     `json:"hits"`
	Notices display.Notices `json:"notices,omitempty"`
	Paging
}

// SearchHit describes a manifest whose tag, digest, package, or finding matches.
type SearchHit struct {
	search.Hit
	// That of the first tag, or else that of the digest.
	//
	// It is nil if the image cannot be read, or if the registry has no scans, pull rules, trusted
	// keys, or reports of running images.
	Assessment *Assessment `json:"assessment,omitempty"`
	Path       string      `json:"-"` // the page of the assessed image, relative to /ui/
}

func (h *Handler) search(r *route.Request) (*route.Page, error) {
	v := &SearchPage{Search: h.pasted(r, r.Query("q"))}
	p := &route.Page{Title: "Search", Section: "search", Template: "search.html", View: v}
	if v.Search == "" && !r.WantsJSON() {
		return p, nil
	}
	q, err := search.ParseQuery(v.Search)
	if err != nil {
		return nil, refuseSearch(err)
	}
	rows := r.Rows(pageSize, 10*pageSize)
	from := r.PageIndex() * rows
	results, err := h.opt.Search.Search(searchContext(r), q, r.Viewer.MayPull, from, rows)
	if errors.Is(err, search.ErrQuery) {
		return nil, refuseSearch(err)
	}
	if err != nil {
		return nil, err
	}
	v.Results, v.Paging = *results, pages(r.URL.Query(), from, results.HitCount, rows)
	p.Unfinished = results.Coverage.PendingRepositories > 0 && !r.WantsFullResult()
	return p, h.assessHits(r.Context(), r.Viewer, v)
}

// searchContext returns the context for a query of the search index. Unless the request wants the
// full result, the query waits at most listWait for the index to be updated. The page then warns
// the viewer if its results are incomplete.
func searchContext(r *route.Request) context.Context {
	if r.WantsFullResult() {
		return r.Context()
	}
	return search.Interactive(r.Context(), listWait)
}

// assessHits fills v.Hits with the hits in v.Results.Hits, adding an assessment and a link to each.
func (h *Handler) assessHits(ctx context.Context, viewer *access.Viewer, v *SearchPage) error {
	a, err := h.newAssessor(ctx, viewer)
	if err != nil {
		return err
	}
	a.noteHiddenRunning(&v.Notices)
	rows := make([]imageRef, len(v.Results.Hits))
	for i, hit := range v.Results.Hits {
		rows[i] = imageRef{repository: hit.Repository, digest: hit.Digest}
		if len(hit.Tags) > 0 {
			rows[i].tag = hit.Tags[0]
		}
	}
	v.Hits = make([]SearchHit, len(rows))
	for i, assessment := range a.assessAll(ctx, rows, &v.Notices) {
		hit := v.Results.Hits[i]
		environments, err := a.runningIn(ctx, hit.Repository)
		if err != nil {
			v.Notices.Add("The environments of some images are missing, because %s.", inspect.WhyUnreadable(err))
		}
		hit.Environments = environments[hit.Digest]
		v.Hits[i] = SearchHit{Hit: hit, Assessment: assessment, Path: imagePath(hit.Repository, "", hit.Digest)}
		if assessment != nil {
			v.Hits[i].Path = imagePath(hit.Repository, rows[i].tag, hit.Digest)
		}
		if assessment != nil && rows[i].digest != hit.Digest {
			v.Hits[i].Path += "?platform=" + string(hit.Digest)
		}
	}
	return nil
}

// refuseSearch converts an error that wraps search.ErrQuery into a 400 response, with the error's
// text formatted as a sentence.
func refuseSearch(err error) error {
	return route.InField("q", route.BadRequest("%s", sentence(err)))
}
