package adminapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Scanner serves vulnerability scanners. Only FoundCritical may be nil.
type Scanner struct {
	Scans  *scans.Store
	Queue  *scanwait.Queue
	Search *search.Index
	Stored func() // is called after each stored result
	// FoundCritical receives the critical findings that an image's previous scan did not have.
	FoundCritical func(r *http.Request, user, repository string, d digest.Digest, findings []scan.Finding)

	uploads *semaphore.Weighted
}

// Register adds the routes.
func (s *Scanner) Register(router *route.Router) {
	s.uploads = semaphore.NewWeighted(2)
	s.addDueRoutes(router)
	router.Upload(StoreScanRoute, route.Parameters{"report": {}, "failure": {}}, s.storeScan)
}

// StoreScanRoute is the ServeMux pattern for uploading a scan result.
const StoreScanRoute = "POST /ui/scans/{reference...}"

// storeScan stores the report of a scan, or the reason why the scan failed. It responds with the
// image's new scan status.
func (s *Scanner) storeScan(r *route.Request) (*route.Page, error) {
	repository, _, d := inspect.SplitReference(r.PathValue("reference"))
	switch {
	case images.CheckRepository(repository) != nil || images.CheckDigest(d) != nil:
		return nil, route.BadRequest("Name the image as REPOSITORY@DIGEST.")
	case !r.Viewer.MayScan(repository):
		if r.Viewer.Name != "" { // Anonymous clients must not be able to fill the audit log.
			r.AuditDenial(access.Record{Action: access.Scan, Repository: repository, Digest: d}, "no rule permits it")
		}
		if !r.Viewer.Users && r.Viewer.WhyNoRelease != "" {
			return nil, route.NewProblem(http.StatusForbidden, r.Viewer.WhyNoRelease+".")
		}
		return nil, route.NewProblem(http.StatusForbidden, "Storing a scan result requires the scan permission, and a registry that is not read-only.")
	case !r.SentJSON():
		return nil, route.NewProblem(http.StatusUnsupportedMediaType, "Send the result as a JSON object, with Content-Type: application/json.")
	case r.URL.RawQuery != "":
		return nil, route.BadRequest("This request takes no query string.")
	}
	return route.WithSemaphore(r.Context(), s.uploads, 1, func() (*route.Page, error) {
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
			return nil, route.BadRequest("The result was not stored: %v.", err)
		}
		if err != nil {
			return nil, err
		}
		s.Stored()
		r.Audit(access.Record{Action: access.Scan, Repository: repository, Digest: d, Reason: scan.CleanText(upload.Failure)})
		if len(critical) > 0 && s.FoundCritical != nil {
			s.FoundCritical(r.Request, r.Viewer.Name, repository, d, critical)
		}
		status, err := inspect.ReadScanStatus(r.Context(), s.Scans, repository, []digest.Digest{d})
		return &route.Page{Template: route.JSONOnly, View: status}, err
	})
}

// MaxUploadEntries limits the number of JSON values in an uploaded scan result.
const MaxUploadEntries = 1_500_000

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

// unmarshalList decodes a JSON array, and fails with route.ErrLongList if it has more than limit
// entries.
func unmarshalList[T any](data []byte, list *[]T, limit int) error {
	err := json.Unmarshal(data, list)
	if len(*list) > limit {
		return route.ErrLongList
	}
	return err
}

// readUpload decodes the scan result in the request body. It refuses unknown fields and missing
// lists, because a report with a misspelled field name would otherwise be stored as a scan without
// findings.
func readUpload(r *route.Request) (upload scan.Upload, err error) {
	body, err := r.ReadBody()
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
	err = jsonlimit.Unmarshal(body, &ratings, MaxUploadEntries)
	if errors.Is(err, route.ErrLongList) {
		return upload, route.BadRequest("A report is limited to %d packages and %d findings.", scan.MaxPackages, scan.MaxFindings)
	}
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(body))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&upload)
	}
	switch {
	case err != nil:
		cause := strings.TrimPrefix(err.Error(), "json: ")
		invalid := route.BadRequest("The request body is not a valid scan result: %.200s.", cause)
		if strings.HasPrefix(cause, "unknown field") { // encoding/json has no type for this error.
			invalid.Code = apicode.UnknownParameter
		}
		return upload, invalid
	case (upload.Report == nil) == (upload.Failure == ""):
		return upload, route.BadRequest(`The request body must have either "report" or "failure".`)
	case upload.Report != nil && (upload.Report.Packages == nil || upload.Report.Findings == nil):
		return upload, route.BadRequest(`A report must have the lists "packages" and "findings", even if they are empty.`)
	case slices.Contains(ratings.Report.Findings, rating{}):
		return upload, route.BadRequest(`Every finding must have a "severity". Send "unknown" if the vulnerability has no rating.`)
	}
	return upload, nil
}
