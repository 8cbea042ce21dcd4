package signaturetest

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"encoding/asn1"
	"math/big"
	"time"

	"github.com/stretchr/testify/require"
)

// timestampResponse returns a successful RFC 3161 response for a message.
func (p *pki) timestampResponse(message []byte, at time.Time) []byte {
	der, err := asn1.Marshal(struct {
		Status struct{ Code int }
		Token  asn1.RawValue
	}{Token: asn1.RawValue{FullBytes: p.timestampToken(message, at)}})
	require.NoError(p.t, err)
	return der
}

// timestampToken returns an RFC 3161 token for a message.
func (p *pki) timestampToken(message []byte, at time.Time) []byte {
	p.t.Helper()
	marshal := func(v any, params string) []byte {
		der, err := asn1.MarshalWithParams(v, params)
		require.NoError(p.t, err)
		return der
	}
	type algorithm struct{ ID asn1.ObjectIdentifier }
	var (
		sha256ID = algorithm{asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 1}}
		ecdsaID  = algorithm{asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}}
		infoID   = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 16, 1, 4}
	)
	type imprint struct {
		Algorithm algorithm
		Hash      []byte
	}
	sum := func(b []byte) []byte { s := sha256.Sum256(b); return s[:] }
	info := marshal(struct {
		Version int
		Policy  asn1.ObjectIdentifier
		Imprint imprint
		Serial  int
		Time    time.Time `asn1:"generalized"`
	}{1, asn1.ObjectIdentifier{1, 2, 3}, imprint{sha256ID, sum(message)}, 1, at.UTC().Truncate(time.Second)}, "")

	type attribute struct {
		ID    asn1.ObjectIdentifier
		Value []asn1.RawValue `asn1:"set"`
	}
	attributes := []attribute{
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 3}, []asn1.RawValue{{FullBytes: marshal(infoID, "")}}},
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 4}, []asn1.RawValue{{FullBytes: marshal(sum(info), "")}}},
		{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 16, 2, 47}, []asn1.RawValue{{FullBytes: marshal(struct{ List []struct{ Hash []byte } }{[]struct{ Hash []byte }{{sum(p.tsa.Raw)}}}, "")}}},
	}
	signature, err := ecdsa.SignASN1(rand.Reader, p.tsaKey, sum(marshal(attributes, "set")))
	require.NoError(p.t, err)
	type signerInfo struct {
		Version int
		SID     struct {
			Issuer asn1.RawValue
			Serial *big.Int
		}
		Digest     algorithm
		Attributes []attribute `asn1:"tag:0,set"`
		Algorithm  algorithm
		Signature  []byte
	}
	signer := signerInfo{Version: 1, Digest: sha256ID, Attributes: attributes, Algorithm: ecdsaID, Signature: signature}
	signer.SID.Issuer.FullBytes, signer.SID.Serial = p.tsa.RawIssuer, p.tsa.SerialNumber
	return marshal(struct {
		ID   asn1.ObjectIdentifier
		Data any `asn1:"explicit,tag:0"`
	}{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 2}, struct {
		Version int
		Digests []algorithm `asn1:"set"`
		Content struct {
			ID   asn1.ObjectIdentifier
			Info []byte `asn1:"explicit,tag:0"`
		}
		Certificates asn1.RawValue
		Signers      []signerInfo `asn1:"set"`
	}{3, []algorithm{sha256ID}, struct {
		ID   asn1.ObjectIdentifier
		Info []byte `asn1:"explicit,tag:0"`
	}{infoID, info}, asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Bytes: p.tsa.Raw}, []signerInfo{signer}}}, "")
}
