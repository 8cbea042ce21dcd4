package certs

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"
)

// maxReason limits how many characters of the CA's error message are reported. A proxy in front of
// the CA may respond with an entire web page.
const maxReason = 400

// unpauseLink matches the link with which a user resumes an account that Let's Encrypt has paused.
// It ends in a signature, so it must not be shortened. Compiling it takes 0.6 MiB.
var unpauseLink = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`https://[!-~]{1,200}/unpause\?jwt=[\w-]{1,100}\.[\w-]{1,800}\.[\w-]{1,100}`)
})

// Failure explains why an attempt to obtain a certificate failed. Cause and Remedy are single lines
// that start in lower case.
type Failure struct {
	Cause  string
	Remedy string

	retryAfter time.Duration // the delay that the authority asks for, or 0
}

// explain returns the cause of an error and its likely remedy.
func explain(err error, name string, opt Options) *Failure {
	if _, ok := errors.AsType[cacheError](err); ok {
		return &Failure{
			Cause:  fmt.Sprintf("cannot store the certificate for %s: %v", name, err),
			Remedy: "make http.tls.letsencrypt.cachefile a directory that the registry's user can write",
		}
	}
	f := new(Failure)
	reason := err.Error()
	switch problem := problemOf(err); {
	case problem != nil:
		detail := unpauseLink().ReplaceAllString(problem.Detail, "(see the remedy)")
		reason = "the authority says: " + cmp.Or(detail, problem.ProblemType)
		f.Remedy = remedy(problem, name)
		f.retryAfter, _ = acme.RateLimit(problem)
	case errors.Is(err, errAlreadyDue):
		f.Remedy = "correct the clock of this machine"
	default:
		f.Remedy = "check that this machine can reach the authority at " + opt.directory()
	}
	f.Cause = fmt.Sprintf("cannot obtain a certificate for %s: %.*s", name, maxReason, strings.Join(strings.Fields(reason), " "))
	return f
}

// problemOf returns the authority's problem document (RFC 8555, section 6.7) in an error, or nil.
func problemOf(err error) *acme.Error {
	if failed, ok := errors.AsType[*acme.AuthorizationError](err); ok {
		err = errors.Join(failed.Errors...)
	}
	if failed, ok := errors.AsType[*acme.OrderError](err); ok {
		return failed.Problem
	}
	problem, _ := errors.AsType[*acme.Error](err)
	return problem
}

func remedy(problem *acme.Error, name string) string {
	if link := unpauseLink().FindString(problem.Detail); link != "" {
		return "fix the cause of the earlier failures, and then open " + link + " to resume the paused account"
	}
	kind := strings.TrimPrefix(problem.ProblemType, "urn:ietf:params:acme:error:")
	// Pebble, the ACME test server, reports a DNS failure by quoting the error of Go's resolver.
	if strings.Contains(problem.Detail, "lookup "+name) {
		kind = "dns"
	}
	switch kind {
	case "dns":
		return "create an A or AAAA record for " + name + " with the public address of this machine"
	// These error types share one remedy, because different CAs report the same failure with
	// different types.
	case "connection", "tls", "unauthorized", "incorrectResponse":
		return "check that the DNS records of " + name + " point to this machine, that its port 443 is open to the internet, and that no proxy terminates TLS"
	case "rateLimited":
		return "wait until the rate limit ends, and keep http.tls.letsencrypt.cachefile on a disk that survives restarts"
	case "caa":
		return "allow the authority in the CAA records of " + name
	case "rejectedIdentifier":
		return "use a public domain name in http.tls.letsencrypt.hosts, or use certificate files"
	case "invalidContact", "unsupportedContact":
		return "correct or remove http.tls.letsencrypt.email"
	}
	return "check http.tls.letsencrypt.directoryurl and the authority's status page"
}
