package adminapi

import (
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

func (s *Scanner) addDueRoute(router *route.Router) { router.Page(ops.DueScans.Pattern(), s.dueImages) }

// maxDue limits the number of images in one response to a scanner that asks what to scan next.
const maxDue = 100

// dueImages responds to a vulnerability scanner with the images that it should scan next.
func (s *Scanner) dueImages(r *route.Request) (*route.Page, error) {
	if !r.WantsJSON() {
		return nil, route.NewProblem(http.StatusNotAcceptable, "This list is for scanners, and is available only as JSON.")
	}
	if r.Viewer.Users && r.Viewer.Name == "" {
		return nil, route.NewProblem(http.StatusUnauthorized, "A scanner must log in.")
	}
	request := route.DecodeQuery(r, ops.DueScans)
	due, err := s.Search.Due(r.Context(), r.Viewer.MayScan, time.Duration(request.MaxAge)*time.Second, request.VEX, maxDue)
	return &route.Page{Template: route.JSONOnly, View: due}, err
}
