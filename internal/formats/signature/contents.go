package signature

import (
	"bytes"
	"encoding/pem"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// Contents holds the contents of the files of a Source.
type Contents struct{ File, Timestamps []byte }

// ReadPublic reads and checks the files of a source. The result has only their public keys and
// certificates, so it is safe to send to another machine.
func ReadPublic(source Source) (Contents, error) {
	a, err := load(source, credentials.ReadText)
	if err != nil {
		return Contents{}, err
	}
	return Contents{publicPart(a.texts.File), publicPart(a.texts.Timestamps)}, nil
}

func publicPart(content []byte) (public []byte) {
	if isTrustedRoot(content) {
		return content
	}
	for _, block := range new(authority).decodePEM("", content) {
		if block.Type == "PUBLIC KEY" || block.Type == "CERTIFICATE" {
			public = append(public, pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})...)
		}
	}
	return public
}

// ErrNotLoaded means that the content of a source's file is unknown.
var ErrNotLoaded = errors.New("the file was not loaded")

// Revise returns a new store with one source, without opening any file. The content of each of the
// source's files comes from given or, if it is empty there, from the file with the same path that s
// has loaded. If neither has it, Revise fails with ErrNotLoaded.
func (s *TrustStore) Revise(source Source, given Contents) (*TrustStore, error) {
	a, err := load(source, func(path string) ([]byte, error) {
		content := given.Timestamps
		if path == source.File {
			content = given.File
		}
		loaded := s.loaded(path)
		switch {
		case len(content) > 0 && !bytes.Equal(content, publicPart(loaded)):
			return content, nil
		case loaded == nil:
			return nil, ErrNotLoaded
		}
		return loaded, nil // The same keys keep the same Digest.
	})
	if err != nil {
		return nil, err
	}
	return &TrustStore{[]*authority{a}}, nil
}

// loaded returns the content that a file had when the store read it, or nil.
func (s *TrustStore) loaded(path string) []byte {
	if s == nil {
		return nil
	}
	for _, a := range s.authorities {
		switch path {
		case a.File:
			return a.texts.File
		case a.Timestamps:
			return a.texts.Timestamps
		}
	}
	return nil
}
