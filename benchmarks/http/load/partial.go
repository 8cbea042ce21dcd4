package load

import (
	"context"
	"fmt"
	"mime"
	"mime/multipart"
	"strings"
)

// PullPartial pulls and verifies an eighth of a blob, in n evenly spaced ranges of one request.
// Podman sends such a request when it updates a zstd:chunked image. n must be at least 2.
func (c *Client) PullPartial(ctx context.Context, repo string, b *Blob, n int) error {
	step := b.Size / int64(n)
	length := step / 8
	ranges := make([]string, n)
	for i := range ranges {
		offset := int64(i) * step
		ranges[i] = fmt.Sprintf("%d-%d", offset, offset+length-1)
	}
	resp, err := c.ranged(ctx, repo, b, "bytes="+strings.Join(ranges, ","))
	if err != nil {
		return err
	}
	defer drain(resp)
	_, parameters, err := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if err != nil {
		return wrap(resp, err)
	}
	parts := multipart.NewReader(resp.Body, parameters["boundary"])
	for i := range ranges {
		part, err := parts.NextPart()
		if err == nil {
			err = b.Check(part, int64(i)*step, length, true)
		}
		if err != nil {
			return wrap(resp, err)
		}
	}
	return nil
}
