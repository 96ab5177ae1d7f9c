package operator

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
)

// sealer encrypts the sensitive values of specs that leave the cluster, and decrypts those that come back. Clients can
// therefore roll back, edit the current spec and save plans without ever receiving a secret.
//
// The cipher is AES-256-GCM with a random nonce, so equal values cannot be recognized. The key is derived from the peer
// token, which only members have: ramctrl secrets rotate invalidates all sealed values. The name of the parameter is
// authenticated, so that a value cannot be moved to a parameter that PostgreSQL would print.
type sealer struct{ aead cipher.AEAD }

// sealedValue is the plaintext of a sealed value, as JSON.
type sealedValue struct {
	Text   string `json:"text"`
	Marked bool   `json:"marked"`
}

// sealPadding hides the length of a password: a plaintext is padded to a multiple of this many bytes.
const sealPadding = 64

func newSealer(rec *state.Record) sealer {
	mac := hmac.New(sha256.New, []byte(rec.Secrets.PeerToken))
	mac.Write([]byte("ram: key for the sensitive values of specs"))
	block, _ := aes.NewCipher(mac.Sum(nil))        // fails only for other key sizes
	aead, _ := cipher.NewGCMWithRandomNonce(block) // fails only for other ciphers
	return sealer{aead}
}

// seal returns the spec, which may be nil, with each sensitive value encrypted.
func (s sealer) seal(c *spec.Cluster) *spec.Cluster {
	return c.MapValues(func(v spec.Value) spec.Value {
		if !v.Sensitive() {
			return v
		}
		plain, _ := json.Marshal(sealedValue{v.Text, v.Marked}) // never fails
		plain = append(plain, strings.Repeat(" ", sealPadding-len(plain)%sealPadding)...)
		sealed := s.aead.Seal(nil, nil, plain, []byte(v.Name))
		v.Text = spec.SealedPrefix + base64.RawURLEncoding.EncodeToString(sealed) + ")"
		return v
	})
}

// open reverses seal. It also restores each value's Marked flag, even if the client has moved the value to another
// line.
func (s sealer) open(c *spec.Cluster) (opened *spec.Cluster, err error) {
	opened = c.MapValues(func(v spec.Value) spec.Value {
		encoded, isSealed := strings.CutPrefix(v.Text, spec.SealedPrefix)
		if !isSealed {
			return v
		}
		var value sealedValue
		sealed, _ := base64.RawURLEncoding.DecodeString(strings.TrimSuffix(encoded, ")")) // Open rejects damaged input
		plain, failed := s.aead.Open(nil, nil, sealed, []byte(v.Name))
		if failed != nil || json.Unmarshal(plain, &value) != nil {
			err = api.Errorf(http.StatusBadRequest, "the sensitive value of %s cannot be decrypted, because it was altered, "+
				"or is from another cluster or from before ramctrl secrets rotate: plan again", v.Path)
			return v
		}
		v.Text, v.Marked = value.Text, value.Marked
		return v
	})
	return opened, err
}

// received decrypts and validates the spec of a request; nil is valid. Only an admin may send sealed values, because
// the plan of a crafted spec could reveal something about them.
func received(ctx context.Context, rec *state.Record, c *spec.Cluster) (*spec.Cluster, error) {
	// open returns c itself if it has no sealed values.
	opened, err := newSealer(rec).open(c)
	switch {
	case err != nil:
		return nil, err
	case opened != c && !api.HolderIn(ctx).Role.Includes(access.Admin):
		return nil, api.Errorf(http.StatusForbidden, "a spec with sealed sensitive values needs a token with the role %s", access.Admin)
	}
	return opened, validate(opened)
}
