package adminapi

import (
	"net/http"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

func (s *Scanner) addDueRoutes(router *route.Router) {
	router.Page(ops.DueScans.Pattern(), s.dueImages)
	router.Page(ops.UrgentScans.Pattern(), s.urgentImages)
}

// maxDue limits the number of images in one response to a scanner that asks what to scan next.
const maxDue = 100

// maxUrgentWait stays below route.Timeout, and below the usual timeouts of proxies.
const maxUrgentWait = 15 * time.Second

// admit checks a request for work, and records that a scanner is active.
func (s *Scanner) admit(r *route.Request) error {
	if !r.WantsJSON() {
		return route.NewProblem(http.StatusNotAcceptable, "This list is for scanners, and is available only as JSON.")
	}
	if r.Viewer.Users && r.Viewer.Name == "" {
		return route.NewProblem(http.StatusUnauthorized, "A scanner must log in.")
	}
	if !r.Viewer.Users || route.HasPermission(access.Scan)(r.Viewer) {
		s.Queue.ScannerAsked(r.Context())
	}
	return nil
}

// urgentImages responds with the images whose pulls are held, and waits if there are none.
func (s *Scanner) urgentImages(r *route.Request) (*route.Page, error) {
	if err := s.admit(r); err != nil {
		return nil, err
	}
	wait := time.Duration(route.DecodeQuery(r, ops.UrgentScans).Wait) * time.Second
	urgent, err := s.Queue.Urgent(r.Context(), r.Viewer.MayScan, min(wait, maxUrgentWait))
	return &route.Page{Template: route.JSONOnly, View: urgent}, err
}

// dueImages responds to a vulnerability scanner with the images that it should scan next.
func (s *Scanner) dueImages(r *route.Request) (*route.Page, error) {
	if err := s.admit(r); err != nil {
		return nil, err
	}
	request := route.DecodeQuery(r, ops.DueScans)
	due, err := s.Search.Due(r.Context(), r.Viewer.MayScan, time.Duration(request.MaxAge)*time.Second, request.VEX, maxDue)
	return &route.Page{Template: route.JSONOnly, View: due}, err
}
