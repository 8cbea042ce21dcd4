package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

const (
	codeArchived = "InvalidObjectState"
	// codeUnreadable is MinIO's answer if too few of its disks have an intact part of an object.
	codeUnreadable = "SlowDownRead"
)

// regionCodes are the answers to a request for the wrong region. AWS gives the third one for its
// regions since 2019, and Cloudflare R2 gives the last.
var regionCodes = []string{"AuthorizationHeaderMalformed", "InvalidRegion", "IllegalLocationConstraintException", "InvalidRegionName"}

// requestError is the error of a failed request. Its text is one line that says what failed and how
// to fix it.
type requestError struct {
	text       string
	notFound   bool
	throttled  bool
	refused    bool
	archived   bool
	unreadable bool
}

func (e *requestError) Error() string { return e.text }

func (e *requestError) Is(target error) bool {
	switch target {
	case ErrNotFound:
		return e.notFound
	case ErrUnavailable:
		return !e.notFound
	case ErrRefused:
		return e.refused
	case ErrArchived:
		return e.archived
	case ErrUnreadable:
		return e.unreadable
	}
	return false
}

// explain converts an error from minio-go to a requestError. The argument permission is the IAM
// action that the request needs. If the caller has canceled the request, explain returns the cause
// of the cancellation.
func (c *client) explain(ctx context.Context, permission, key string, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err == nil {
		return nil
	}
	if credentials, ok := errors.AsType[credentialsError](err); ok {
		return &requestError{text: credentials.Error()}
	}
	response, _ := errors.AsType[minio.ErrorResponse](err)
	// minio-go also reports a proxy's 404 page as NoSuchKey. Only a real S3 error response has an
	// XMLName.
	if response.Code == "NoSuchKey" && response.XMLName.Local != "" || response.Code == "NoSuchUpload" {
		return &requestError{text: fmt.Sprintf("%s/%s does not exist", c, key), notFound: true}
	}
	if response.StatusCode == 0 {
		return &requestError{text: c.explainNetwork(err)}
	}
	if response.Code == codeUnreadable && permission == "s3:GetObject" {
		// It is retried like throttling, because a brief outage of the disks has the same code.
		text := fmt.Sprintf("%v %s/%s; check the disks of %s", ErrUnreadable, c, key, c.endpoint)
		return &requestError{text: text, throttled: true, unreadable: true}
	}
	return &requestError{
		text:      c.explainResponse(permission, &response),
		throttled: isThrottling(&response),
		refused:   isRefusal(&response),
		archived:  response.Code == codeArchived,
	}
}

func isRefusal(r *minio.ErrorResponse) bool {
	isClientError := r.StatusCode >= 400 && r.StatusCode < 500
	isTimeout := r.StatusCode == http.StatusRequestTimeout || r.Code == "RequestTimeout"
	return isClientError && !isTimeout && !isThrottling(r) && !strings.Contains(r.Code, "Throttling")
}

func (c *client) explainNetwork(err error) string {
	var request *url.Error
	var lookup *net.DNSError
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.As(err, &certificate):
		return fmt.Sprintf("%s has an untrusted certificate (%v); set AWS_CA_BUNDLE to the file of its CA", c.endpoint, certificate.Err)
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Sprintf("%s does not use TLS; begin the endpoint with http://", c.endpoint)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return fmt.Sprintf("%s did not answer in time; check the server and the network", c.endpoint)
	case errors.As(err, &lookup) && lookup.IsNotFound && c.isVirtualHost(lookup.Name):
		return fmt.Sprintf("the bucket's host name %s does not exist; set bucket.addressing to path, or check the endpoint and the region", lookup.Name)
	case errors.As(err, &request):
		return fmt.Sprintf("cannot reach %s (%v); check the endpoint and the network", c.endpoint, request.Err)
	}
	return fmt.Sprintf("a request to %s failed (%s); check the endpoint and %s", c.endpoint, excerpt(err.Error()), c.credentials)
}

// isVirtualHost reports whether virtual addressing has put the bucket's name into a host name.
func (c *client) isVirtualHost(host string) bool {
	return strings.HasPrefix(host, c.location.Bucket+".") && !strings.Contains(c.endpoint, "//"+host)
}

func (c *client) explainResponse(permission string, r *minio.ErrorResponse) string {
	// The S3 server Garage uses generic error codes for several causes, so the message text must be
	// checked too.
	says := func(text string) bool { return strings.Contains(strings.ToLower(r.Message), text) }
	switch {
	case r.StatusCode == http.StatusNotFound && r.XMLName.Local == "":
		// The response was not an S3 error, so minio-go has made up its code and message.
		return fmt.Sprintf("%s answered with status 404, but not as an S3 server; check that the endpoint is the S3 interface of the server", c.endpoint)
	case r.Code == "NoSuchBucket":
		return fmt.Sprintf("%s has no bucket %q; create it, or correct its name or the endpoint", c.endpoint, c.location.Bucket)
	case r.Code == "RequestTimeTooSkewed", says("date is too old"):
		return fmt.Sprintf("the clock of this machine differs too much from that of %s; synchronize both clocks", c.endpoint)
	case r.Code == "InvalidAccessKeyId", says("no such key:"):
		return fmt.Sprintf("%s does not know the access key; check %s, and the endpoint", c.endpoint, c.credentials)
	case r.Code == "SignatureDoesNotMatch", says("invalid signature"):
		return fmt.Sprintf("%s rejects the secret key; check %s, and that no proxy changes the Host header", c.endpoint, c.credentials)
	case r.Code == "ExpiredToken", r.Code == "InvalidToken":
		return fmt.Sprintf("the session token has expired or is invalid; renew %s", c.credentials)
	case slices.Contains(regionCodes, r.Code), r.StatusCode == http.StatusMovedPermanently:
		if r.Region != "" {
			return fmt.Sprintf("%s is in the region %q; set bucket.region or AWS_REGION to that region", c, excerpt(r.Region))
		}
		return fmt.Sprintf("%s is in another region (%s); set bucket.region or AWS_REGION to the bucket's region", c, excerpt(r.Message))
	case r.Code == codeArchived:
		return fmt.Sprintf("an object in %s is archived; move it back to a storage class that can be read at once, and remove the lifecycle rule", c)
	case r.StatusCode == http.StatusForbidden:
		return c.explainDenial(permission, excerpt(r.Message))
	case strings.HasPrefix(strings.ToLower(r.Code), "kms"), says("kms"):
		return fmt.Sprintf("%s cannot use the encryption key (%s); check bucket.encryption, and that the KMS key exists and is enabled", c.endpoint, excerpt(r.Message))
	case r.StatusCode == http.StatusRequestEntityTooLarge:
		return fmt.Sprintf("%s refuses large requests with status 413; raise the limit of the proxy in front of it, such as client_max_body_size of nginx", c.endpoint)
	case isThrottling(r):
		return fmt.Sprintf("%s is throttling requests; if this continues, raise the server's request limit", c.endpoint)
	case r.StatusCode >= 500:
		return fmt.Sprintf("%s answered with status %d (%s); check the server", c.endpoint, r.StatusCode, excerpt(r.Message))
	}
	return fmt.Sprintf("%s refused %s with status %d (%s); check that the endpoint is the S3 interface of the server",
		c.endpoint, permission, r.StatusCode, excerpt(r.Message))
}

// explainDenial returns the message for a 403 response. permission is the IAM action that the
// request needs. The message also quotes the server's reason, because a different permission may be
// missing, such as the one to use an encryption key.
func (c *client) explainDenial(permission, reason string) string {
	text := fmt.Sprintf("access to %s is denied", c)
	if reason != "" && !strings.EqualFold(strings.TrimSuffix(reason, "."), "Access Denied") {
		text += " (" + reason + ")"
	}
	// The bucket's name may simply be wrong, so suggest checking the URL too. MinIO answers 403
	// even for a nonexistent bucket, unless the user's policy names that bucket.
	text += fmt.Sprintf("; correct that URL, or grant the permission %s to the identity in %s", permission, c.credentials)
	switch {
	case strings.Contains(reason, "kms:"):
		text += ", and the permissions for the KMS key"
	case strings.Contains(strings.ToLower(reason), "virtual"):
		text += ", or set bucket.addressing to virtual"
	case permission == "s3:PutObject" && c.encryption == nil:
		text += "; if the bucket's policy requires an encryption header, set bucket.encryption"
	}
	return text
}

// excerpt reduces a text from a server to one line of at most 500 printable ASCII characters.
func excerpt(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f }), " ")
	return text[:min(len(text), 500)]
}
