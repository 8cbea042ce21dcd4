package remote

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"net/http"

	"github.com/opencontainers/go-digest"
)

// maxWebPage is the size above which a response is not taken for a login or maintenance page.
const maxWebPage = 1 << 20

// isWebPage reports whether a successful response is labeled as HTML.
func isWebPage(resp *http.Response) bool {
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return resp.StatusCode == http.StatusOK && mediaType == "text/html"
}

// sentInstead returns the error for a response with status 200 and the wrong kind of content.
func (u *Endpoint) sentInstead(sent string) *Error {
	return &Error{Upstream: u.URL.Host, Sent: sent, Err: errors.New("it sent " + sent)}
}

// checkBlobResponse fails if upstream has sent a web page instead of a blob. A blob can be a web
// page too, so its digest decides. checkBlobResponse closes the body if it fails.
func (u *Endpoint) checkBlobResponse(resp *http.Response, d digest.Digest) error {
	if !isWebPage(resp) {
		return nil
	}
	start, err := io.ReadAll(io.LimitReader(resp.Body, maxWebPage))
	if err != nil {
		resp.Body.Close()
		return u.Failed(err)
	}
	if len(start) < maxWebPage && d.Algorithm().FromBytes(start) != d {
		resp.Body.Close()
		return u.sentInstead(describeContent(start, "a blob"))
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), resp.Body), resp.Body}
	return nil
}
