package peer

import (
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/json"
	"errors"
)

// JoinRequest asks the leader to add a node to the cluster. The answer is a JoinAnswer.
type JoinRequest struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Nonce is a secret of the ramd that asks. The leader compares it with the
	// NodeInfo at the node's address, so that nobody else is given the peer token.
	Nonce string `json:"nonce"`
}

// JoinAnswer contains the identity of the cluster, encrypted for the JoinKey in the node's NodeInfo: the request may have
// passed through a process that has taken the port of another ramd.
type JoinAnswer struct {
	Sealed []byte `json:"sealed"`
}

// JoinKey is the key pair with which a ramd receives the identity of the cluster that it joins.
type JoinKey struct{ private hpke.PrivateKey }

// NewJoinKey returns a new key pair.
func NewJoinKey() (JoinKey, error) {
	private, err := hpke.DHKEM(ecdh.X25519()).GenerateKey()
	return JoinKey{private}, err
}

// Public returns the part that everybody may know.
func (k JoinKey) Public() []byte { return k.private.PublicKey().Bytes() }

const sealInfo = "ram identity 1"

// SealIdentity returns an answer that only the owner of a public key can read.
func SealIdentity(id Identity, public []byte) (JoinAnswer, error) {
	key, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(public)
	if err != nil {
		return JoinAnswer{}, err
	}
	text, err := json.Marshal(id)
	if err != nil {
		return JoinAnswer{}, err
	}
	sealed, err := hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealInfo), text)
	return JoinAnswer{Sealed: sealed}, err
}

// Open returns the identity in an answer.
func (k JoinKey) Open(a JoinAnswer) (Identity, error) {
	text, err := hpke.Open(k.private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealInfo), a.Sealed)
	if err != nil {
		return Identity{}, errors.New("the identity of the cluster was sealed for another ramd")
	}
	var id Identity
	return id, json.Unmarshal(text, &id)
}
