package peer

import (
	"bytes"
	"testing"
)

func TestOnlyTheJoiningNodeCanOpenTheIdentity(t *testing.T) {
	key, err := NewJoinKey()
	if err != nil {
		t.Fatal(err)
	}
	other, err := NewJoinKey()
	if err != nil {
		t.Fatal(err)
	}
	id := Identity{ClusterID: "id", PeerToken: secret}
	sealed, err := SealIdentity(id, key.Public())
	if err != nil || bytes.Contains(sealed.Sealed, []byte(secret)) {
		t.Errorf("the response shows %q, %v", sealed.Sealed, err)
	}
	if got, err := key.Open(sealed); err != nil || got != id {
		t.Errorf("the joining node decrypted %+v, %v", got, err)
	}
	if got, err := other.Open(sealed); err == nil || got != (Identity{}) {
		t.Errorf("another key decrypted %+v", got)
	}
	if _, err := SealIdentity(id, nil); err == nil {
		t.Error("the identity was sealed without a key")
	}
}
