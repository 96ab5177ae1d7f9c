package peer

import (
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/json"
	"errors"

	"github.com/ramhq/ram/pg/base/strictjson"
)

// JoinRequest is a request to the leader to add a node to the cluster. The response is a JoinResponse.
type JoinRequest struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Nonce is a secret of the joining ramd. The leader checks it against the NodeInfo at the node's address, so that
	// only that ramd receives the peer token.
	Nonce string `json:"nonce"`
}

// JoinResponse contains the cluster's identity. It is encrypted with the JoinKey in the node's NodeInfo, because the
// request may have passed through an impostor that listens on the port of another ramd.
type JoinResponse struct {
	Sealed []byte `json:"sealed"`
}

// JoinKey is the key pair with which a ramd receives the identity of the cluster that it joins.
type JoinKey struct{ private hpke.PrivateKey }

// NewJoinKey returns a new key pair.
func NewJoinKey() (JoinKey, error) {
	private, err := hpke.DHKEM(ecdh.X25519()).GenerateKey()
	return JoinKey{private}, err
}

// Public returns the public key.
func (k JoinKey) Public() []byte { return k.private.PublicKey().Bytes() }

const sealInfo = "ram identity 1"

// SealIdentity encrypts id for the owner of a public key, using HPKE (RFC 9180). It fails if the key is invalid.
func SealIdentity(id Identity, public []byte) (JoinResponse, error) {
	key, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(public)
	if err != nil {
		return JoinResponse{}, err
	}
	text, err := json.Marshal(id)
	if err != nil {
		return JoinResponse{}, err
	}
	sealed, err := hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealInfo), text)
	return JoinResponse{Sealed: sealed}, err
}

// Open decrypts the identity in a response. It fails if the response was sealed for another key.
func (k JoinKey) Open(a JoinResponse) (Identity, error) {
	text, err := hpke.Open(k.private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealInfo), a.Sealed)
	if err != nil {
		return Identity{}, errors.New("the identity of the cluster was sealed for another ramd")
	}
	var id Identity
	return id, strictjson.Decode(text, &id)
}
