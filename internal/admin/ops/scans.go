package ops

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// These are the operations on scans, and on the exceptions to pull rules.
var (
	DueScans          = Query[DueScansRequest, *search.DueImages]{"scans"}
	UrgentScans       = Query[UrgentScansRequest, *scanwait.UrgentImages]{"scans/urgent"}
	Exceptions        = Query[None, *exceptions.ExceptionList]{"exceptions"}
	AddException      = Op[AddExceptionRequest, *exceptions.Exception]{"exceptions/add"}
	WithdrawException = Op[WithdrawExceptionRequest, *exceptions.Exception]{"exceptions/withdraw"}
)

// DueScansRequest adds to the images that need a scan.
type DueScansRequest struct {
	MaxAge uint32 `query:"max_age"` // in seconds; an image whose last attempt is older is due
	VEX    string `query:"vex"`     // an image whose scan.Report.VEX differs is due
}

// UrgentScansRequest asks for the images whose pulls are held.
type UrgentScansRequest struct {
	Wait uint32 `query:"wait"` // the seconds to wait if there are none
}

// AddExceptionRequest describes a new exceptions.Exception.
type AddExceptionRequest struct {
	Rule       string `json:"rule" param:"required"`       // the name of the pull rule
	Repository string `json:"repository" param:"required"` // a name, or ** for all repositories of the rule
	Target     string `json:"target" param:"required"`     // the ID of a vulnerability, or the digest of an image
	Reason     string `json:"reason" param:"required"`     // one line of up to 300 bytes
	Expires    string `json:"expires" param:"required"`    // the lifetime, from 1m to 90d, such as 12h or 7d
	Image      string `json:"-" form:"image"`              // the image to whose page the browser returns
}

// WithdrawExceptionRequest names an exception.
type WithdrawExceptionRequest struct {
	ID string `json:"id" param:"required"` // the ID of the exception
}
