package traffic

import (
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
)

// These problems need no check that knows their cause. They come from the failures themselves.
var (
	requestsFailing = problem.Define("requests-failing", problem.Critical)
	quotaFull       = problem.Define("quota-full", problem.Warning)
	errorsLogged    = problem.Define("errors-logged", problem.Warning)
)

const (
	// warningsQuietPeriod is the same for a logged warning. The code retries after a warning, and
	// logs most of them at least once a minute.
	warningsQuietPeriod = 2 * time.Minute
)

// Failures holds the recent failures of this process. It is an observer of requests.
type Failures struct {
	Requests *failure.Table // valid requests that the server could not serve
	Quotas   *failure.Table // pushes that a full quota has refused
	Logged   *failure.Table // errors in the log
	Warned   *failure.Table // warnings in the log that report a failure
	seed     maphash.Seed
}

// NewFailures returns empty tables of failures.
func NewFailures() *Failures {
	return &Failures{
		Requests: failure.NewTable(failure.DefaultLimits),
		// A push to another repository says nothing about a quota, so it does not speed up the end.
		Quotas: failure.NewTable(failure.Limits{Count: 1, Recovery: failure.QuietPeriod, Quiet: failure.QuietPeriod}),
		Logged: failure.NewTable(failure.DefaultLimits),
		Warned: failure.NewTable(failure.Limits{Count: failure.DefaultLimits.Count, Span: failure.DefaultLimits.Span, Quiet: warningsQuietPeriod}),
		seed:   maphash.MakeSeed(),
	}
}

func (*Failures) Begun(*observe.Exchange) {}

func (f *Failures) Ended(x *observe.Exchange) {
	if x.Status < http.StatusBadRequest && !x.Aborted {
		f.succeeded(x)
		return
	}
	if rule, ok := errors.AsType[*images.PolicyError](x.Err); ok && rule.QuotaFull {
		quota := fmt.Sprintf("%q for %s", rule.Rule, rule.Scope)
		f.Quotas.Fail(failure.Failure{Key: failure.Key{Cause: quota}, Request: maphash.String(f.seed, x.Repository)})
		return
	}
	isForeign := errors.Is(x.Err, api.ErrForeignUpload)
	isFailure := x.Status >= http.StatusInternalServerError || x.Broken || isForeign
	var upstream string
	if cause, ok := errors.AsType[*remote.Error](x.Err); ok {
		upstream = cause.Upstream
		// The client gets a 4xx status in these cases, although it is not at fault.
		isFailure = isFailure || cause.IsLimit() || cause.IsLoginRefused()
	}
	if !isFailure || isNormalFailure(x) {
		return
	}
	message := "status " + strconv.Itoa(x.Status)
	if x.Status < http.StatusBadRequest {
		message = "an incomplete response"
	}
	if isForeign {
		message += ", because they continue the uploads of a registry that has another http.secret or another storage"
	}
	because, remedy := blame(x.Err)
	f.Requests.Fail(failure.Failure{Key: failure.Key{Class: classOf(x), Cause: upstream}, Message: message + because, Remedy: remedy, Request: f.hash(x)})
}

// blame returns a clause that names the server that has caused an error, if any, and the remedy.
func blame(err error) (because, remedy string) {
	upstream, isUpstream := errors.AsType[*remote.Error](err)
	switch {
	case isUpstream && upstream.RedirectHost() != "":
		return fmt.Sprintf(" because of the server %s, to which the upstream registry %s redirects", upstream.RedirectHost(), upstream.Upstream),
			"Check that server, and that the firewall and any proxy let the registry reach it. The log has the error."
	case isUpstream:
		return " because of the upstream registry " + upstream.Upstream, "Check that registry, the network, and the mirror's login. The log has the error."
	case errors.Is(err, images.ErrBucketUnavailable):
		// Omit the beginning of the error, which can name the client's repository.
		_, details, _ := strings.Cut(err.Error(), images.ErrBucketUnavailable.Error())
		return " because the bucket is unavailable" + details, "Restore the registry's access to the bucket, as the error describes."
	}
	return "", "Read the log at that time, and remove the cause."
}

// succeeded records a successful request. It takes no lock while there are no failures.
func (f *Failures) succeeded(x *observe.Exchange) {
	if !f.Requests.IsEmpty() {
		f.Requests.Succeed(classOf(x), f.hash(x))
	}
	if !f.Quotas.IsEmpty() && x.Route == "manifest" && x.Request.Method == http.MethodPut {
		f.Quotas.Succeed("", maphash.String(f.seed, x.Repository))
	}
}

// isNormalFailure reports whether a request can fail in this way although the server works.
func isNormalFailure(x *observe.Exchange) bool {
	isCanceled := x.Cut || x.Request.Context().Err() != nil
	isAnonymous := x.User == "" && x.Request.Header.Get("Authorization") == ""
	// The pages refuse a crawler with 503 if it reads too much at once.
	isCrawler := x.Route == "page" && isAnonymous && x.Status == http.StatusServiceUnavailable
	return isCanceled || isCrawler || x.AwaitsVerdict || observe.IsProbe(x.Route)
}

// classOf describes the kind of a request. The result contains no text from the client.
func classOf(x *observe.Exchange) string {
	verb := "Writes to "
	if x.IsRead() {
		verb = "Reads of "
	}
	switch pattern, isAPI := api.Patterns[x.Route]; {
	case isAPI:
		return verb + pattern
	case x.Route == "page":
		return verb + "/ui/"
	}
	return "Logins" // The remaining routes that can fail issue or list tokens.
}

// hash returns a value that the retries of a request share.
func (f *Failures) hash(x *observe.Exchange) uint64 {
	var login string
	if x.Repository == "" {
		login = x.Request.Header.Get("Authorization") // All logins have the same path.
	}
	return maphash.Comparable(f.seed, [2]string{x.Request.URL.Path, login})
}

// Problems reports the persistent failures as problems, and the others as notices.
func (f *Failures) Problems() (list []problem.Problem) {
	add := func(e failure.Entry, p problem.Problem) {
		if !e.IsPersistent {
			p = p.AsNotice()
		}
		list = append(list, p)
	}
	const ending = "This ends when a failed request succeeds, or five minutes after the last failure."
	for _, e := range f.Requests.Entries() {
		cause := fmt.Sprintf("%s fail with %s", e.Class, e.Message)
		add(e, requestsFailing.New(cause+e.DescribeCount(), e.Remedy+" "+ending))
	}
	for _, e := range f.Quotas.Entries() {
		add(e, quotaFull.New(fmt.Sprintf("The quota %s is full, and refuses pushes", e.Cause)+e.DescribeCount(),
			`Raise the quota and reload the registry, or make room on the web page Space. `+ending).Dismissible(e.Cause))
	}
	for _, e := range f.Logged.Entries() {
		add(e, errorsLogged.New(fmt.Sprintf("The log has the error %q", e.Message)+e.DescribeCount(),
			"Read the details in the log, and remove the cause. This ends five minutes after the last error."))
	}
	for _, e := range f.Warned.Entries() {
		if e.IsPersistent { // A single warning is not even worth a notice.
			list = append(list, errorsLogged.New(fmt.Sprintf("The log has the warning %q", e.Message)+e.DescribeCount(),
				"Read the details in the log, and remove the cause. This ends two minutes after the last warning.").Dismissible(e.Class))
		}
	}
	return list
}

// Sweep removes the failures that have ended. It removes all failures while a critical
// problem explains them, so that a repaired registry is healthy at once.
func (f *Failures) Sweep(isDegraded, isExplained func() bool) {
	f.Quotas.Sweep()
	f.Requests.Sweep()
	f.Logged.Sweep()
	f.Warned.Sweep()
	// Storage that is degraded causes warnings, and has a problem of its own.
	if !f.Warned.IsEmpty() && isDegraded() {
		f.Warned.Clear()
	}
	if f.Requests.IsEmpty() && f.Logged.IsEmpty() {
		return
	}
	if isExplained() {
		f.Requests.Clear()
		f.Logged.Clear()
	}
}
