package peer

import (
	"crypto/ecdh"
	"crypto/hmac"
	"crypto/hpke"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// JoinRequest asks the leader to add a node to the cluster. The answer is a JoinAnswer.
type JoinRequest struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Nonce is a secret of the ramd that asks. The leader compares it with the
	// NodeInfo at the node's address, so that nobody else is given the peer token.
	Nonce string `json:"nonce"`
	// Proof shows that a ramd that has lost its Raft directory still knows the peer token; see Prove.
	Proof string `json:"proof,omitempty"`
}

// Prove sets Proof. It depends on the nonce, and does not show the token to whoever receives the request.
func (r *JoinRequest) Prove(token string) {
	if token != "" {
		r.Proof = hex.EncodeToString(r.proof(token))
	}
}

// ProvesAnyOf reports whether the sender knows one of the tokens.
func (r *JoinRequest) ProvesAnyOf(tokens []string) bool {
	proof, err := hex.DecodeString(r.Proof)
	return err == nil && slices.ContainsFunc(tokens, func(token string) bool { return hmac.Equal(proof, r.proof(token)) })
}

func (r *JoinRequest) proof(token string) []byte {
	mac := hmac.New(sha256.New, []byte(token))
	fmt.Fprintf(mac, "ram join %q %q %q %q", r.Cluster, r.Node, r.Incarnation, r.Nonce)
	return mac.Sum(nil)
}

// JoinAnswer has the identity of the cluster. Sealed has it if the node's NodeInfo shows a key, and the
// other fields are empty then: the request may have come by way of somebody who has taken the port of another ramd.
type JoinAnswer struct {
	Identity
	Sealed []byte `json:"sealed,omitempty"`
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

// SealIdentity returns an answer that only the owner of a public key can read. Ramds of earlier versions have none.
func SealIdentity(id Identity, public []byte) (JoinAnswer, error) {
	if len(public) == 0 {
		return JoinAnswer{Identity: id}, nil
	}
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
	if len(a.Sealed) == 0 {
		return a.Identity, nil
	}
	text, err := hpke.Open(k.private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealInfo), a.Sealed)
	if err != nil {
		return Identity{}, errors.New("the identity of the cluster was sealed for another ramd")
	}
	var id Identity
	return id, json.Unmarshal(text, &id)
}
