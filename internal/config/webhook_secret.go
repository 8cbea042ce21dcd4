package config

import (
	"crypto/rand"
	"encoding/base64"
	"strings"
)

// WebhookSecret is a signing key in the notation of the Standard Webhooks specification.
type WebhookSecret string

const webhookSecretPrefix = "whsec_"

// NewWebhookSecret returns a random secret.
func NewWebhookSecret() WebhookSecret {
	var key [32]byte
	_, _ = rand.Read(key[:]) // It never fails.
	return WebhookSecret(webhookSecretPrefix + base64.StdEncoding.EncodeToString(key[:]))
}

// Key returns the key, or nil if the secret is empty or invalid.
func (s WebhookSecret) Key() []byte {
	encoded, hasPrefix := strings.CutPrefix(string(s), webhookSecretPrefix)
	key, err := base64.StdEncoding.DecodeString(encoded)
	if hasPrefix && err == nil && len(key) >= 24 && len(key) <= 64 {
		return key
	}
	return nil
}
