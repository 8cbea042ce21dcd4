package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// scannerRoutes serves vulnerability scanners. Only FoundCritical may be nil.
type scannerRoutes struct {
	Scans  *scans.Store
	Search *search.Index
	Stored func() // is called after each stored result
	// FoundCritical receives the critical findings that an image's previous scan did not have.
	FoundCritical func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding)

	uploads *semaphore.Weighted
}

// register adds the routes.
func (s *scannerRoutes) register(router *router) {
	s.uploads = semaphore.NewWeighted(2)
	router.page("GET /ui/scans", s.dueImages)
	router.upload(storeScanRoute, parameters{"report": {}, "failure": {}}, s.storeScan)
}

// maxDue limits the number of images in one response to a scanner that asks what to scan next.
const maxDue = 100

// dueImages responds to a vulnerability scanner with the images that it should scan next.
func (s *scannerRoutes) dueImages(r *request) (*page, error) {
	if !r.wantsJSON() {
		return nil, newProblem(http.StatusNotAcceptable, "This list is for scanners, and is available only as JSON.")
	}
	if r.viewer.Users && r.viewer.Name == "" {
		return nil, newProblem(http.StatusUnauthorized, "A scanner must log in.")
	}
	seconds, _ := strconv.ParseUint(r.queryIf("max_age", func(s string) bool {
		n, err := strconv.ParseUint(s, 10, 32)
		return err == nil && n > 0
	}), 10, 32)
	due, err := s.Search.Due(r.Context(), r.viewer.mayScan, time.Duration(seconds)*time.Second, r.query("vex"), maxDue)
	return &page{template: jsonOnly, view: due}, err
}

// jsonOnly takes the place of a template name for a response that exists only as JSON.
const jsonOnly = "(JSON only)"

const storeScanRoute = "POST /ui/scans/{reference...}"

// storeScan stores the report of a scan, or the reason why the scan failed. It responds with the
// image's new scan status.
func (s *scannerRoutes) storeScan(r *request) (*page, error) {
	repository, _, d := splitReference(r.PathValue("reference"))
	switch {
	case images.CheckRepository(repository) != nil || images.CheckDigest(d) != nil:
		return nil, badRequest("Name the image as REPOSITORY@DIGEST.")
	case !r.viewer.mayScan(repository):
		if r.viewer.Name != "" { // Anonymous clients must not be able to fill the audit log.
			r.audit(Change{Action: Scan, User: r.viewer.Name, Repository: repository, Digest: d, Denied: "no rule permits it"})
		}
		if !r.viewer.Users && r.viewer.Why != "" {
			return nil, newProblem(http.StatusForbidden, r.viewer.Why+".")
		}
		return nil, newProblem(http.StatusForbidden, "Storing a scan result requires the scan permission, and a registry that is not read-only.")
	case !r.sentJSON():
		return nil, newProblem(http.StatusUnsupportedMediaType, "Send the result as a JSON object, with Content-Type: application/json.")
	case r.URL.RawQuery != "":
		return nil, badRequest("This request takes no query string.")
	}
	return withReader(r.Context(), s.uploads, 1, func() (*page, error) {
		upload, err := readUpload(r)
		if err != nil {
			return nil, err
		}
		var critical []scan.Finding
		if upload.Report != nil {
			critical, err = s.Scans.Put(r.Context(), repository, d, upload.Report)
		} else {
			err = s.Scans.Fail(r.Context(), repository, d, upload.Failure)
		}
		if errors.Is(err, scan.ErrInvalid) || errors.Is(err, scans.ErrNotScannable) {
			return nil, badRequest("The result was not stored: %v.", err)
		}
		if err != nil {
			return nil, err
		}
		s.Stored()
		r.audit(Change{Action: Scan, User: r.viewer.Name, Repository: repository, Digest: d, Failure: scan.CleanText(upload.Failure)})
		if len(critical) > 0 && s.FoundCritical != nil {
			s.FoundCritical(r.Request, r.viewer.Name, repository, d, critical)
		}
		status, err := readScanStatus(r.Context(), s.Scans, repository, []digest.Digest{d})
		return &page{template: jsonOnly, view: status}, err
	})
}

// maxUploadEntries limits the number of JSON values in an uploaded scan result.
const maxUploadEntries = 1_500_000

// packageCounter and ratingList check the length of each list while it is decoded. A check after
// the decoding would see only the last list of a body that repeats the list's name.
type (
	packageCounter struct{}
	ratingList     []rating
	rating         struct{ Severity *scan.Severity }
)

func (*packageCounter) UnmarshalJSON(data []byte) error {
	return unmarshalList(data, new([]struct{}), scan.MaxPackages)
}

func (l *ratingList) UnmarshalJSON(data []byte) error {
	return unmarshalList(data, (*[]rating)(l), scan.MaxFindings)
}

// unmarshalList decodes a JSON array, and fails with errLongList if it has more than limit entries.
func unmarshalList[T any](data []byte, list *[]T, limit int) error {
	err := json.Unmarshal(data, list)
	if len(*list) > limit {
		return errLongList
	}
	return err
}

// readUpload decodes the scan result in the request body. It refuses unknown fields and missing
// lists, because a report with a misspelled field name would otherwise be stored as a scan without
// findings.
func readUpload(r *request) (upload scan.Upload, err error) {
	body, err := r.readBody()
	if err != nil {
		return upload, err
	}
	// Decode the severities separately, as pointers, to detect a finding without a severity. Such a
	// finding would otherwise get the severity "unknown", and no pull rule would refuse the image
	// for it. This pass also counts the entries, which take almost no memory in it.
	var ratings struct {
		Report struct {
			Packages packageCounter
			Findings ratingList
		}
	}
	err = jsonlimit.Unmarshal(body, &ratings, maxUploadEntries)
	if errors.Is(err, errLongList) {
		return upload, badRequest("A report is limited to %d packages and %d findings.", scan.MaxPackages, scan.MaxFindings)
	}
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&upload)
	}
	switch {
	case err != nil:
		return upload, badRequest("The request body is not a valid scan result: %.200s.", strings.TrimPrefix(fmt.Sprint(err), "json: "))
	case (upload.Report == nil) == (upload.Failure == ""):
		return upload, badRequest(`The request body must have either "report" or "failure".`)
	case upload.Report != nil && (upload.Report.Packages == nil || upload.Report.Findings == nil):
		return upload, badRequest(`A report must have the lists "packages" and "findings", even if they are empty.`)
	case slices.Contains(ratings.Report.Findings, rating{}):
		return upload, badRequest(`Every finding must have a "severity". Send "unknown" if the vulnerability has no rating.`)
	}
	return upload, nil
}
