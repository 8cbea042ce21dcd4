package trail

import (
	"context"
	"encoding/json"
)

// Member is the trail of another member of a cluster. It sends a request to that member's Answer.
type Member func(ctx context.Context, request []byte) ([]byte, error)

// memberRequest asks for a file, or for the Listing if File is nil. Its JSON must stay compatible.
type memberRequest struct {
	File *File `json:"file,omitempty"`
}

// List implements Source.
func (m Member) List(ctx context.Context) (listing Listing, _ error) {
	answer, err := m.ask(ctx, memberRequest{})
	if err != nil {
		return listing, err
	}
	err = json.Unmarshal(answer, &listing)
	return listing, err
}

// Read implements Source.
func (m Member) Read(ctx context.Context, f File) ([]byte, error) {
	return m.ask(ctx, memberRequest{File: &f})
}

func (m Member) ask(ctx context.Context, r memberRequest) ([]byte, error) {
	request, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	return m(ctx, request)
}

// Answer answers the request of a Member from this machine's trail.
func Answer(ctx context.Context, own Source, request []byte) ([]byte, error) {
	var r memberRequest
	if err := json.Unmarshal(request, &r); err != nil {
		return nil, err
	}
	if r.File != nil {
		return own.Read(ctx, *r.File)
	}
	listing, err := own.List(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(listing)
}
