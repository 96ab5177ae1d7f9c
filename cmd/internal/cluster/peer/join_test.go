package peer

import "testing"

func TestOnlyWhoAsksCanReadTheIdentity(t *testing.T) {
	key, err := NewJoinKey()
	if err != nil {
		t.Fatal(err)
	}
	other, err := NewJoinKey()
	if err != nil {
		t.Fatal(err)
	}
	id := Identity{ClusterID: "id", PeerToken: secret, Encrypted: true}
	sealed, err := SealIdentity(id, key.Public())
	if err != nil || sealed.PeerToken != "" {
		t.Errorf("the answer shows %+v, %v", sealed.Identity, err)
	}
	if got, err := key.Open(sealed); err != nil || got != id {
		t.Errorf("the ramd that asked reads %+v, %v", got, err)
	}
	if got, err := other.Open(sealed); err == nil || got != (Identity{}) {
		t.Errorf("somebody else reads %+v", got)
	}
	plain, err := SealIdentity(id, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := key.Open(plain); err != nil || got != id {
		t.Errorf("the answer of an earlier version: %+v, %v", got, err)
	}
}

func TestProofBelongsToItsRequest(t *testing.T) {
	r := JoinRequest{Cluster: "demo", Node: "b", Incarnation: "1", Nonce: "nonce"}
	r.Prove(secret)
	if !r.ProvesAnyOf([]string{"another", secret}) || r.ProvesAnyOf([]string{"another"}) || r.ProvesAnyOf(nil) {
		t.Error("the proof does not show which token is known")
	}
	r.Node = "c"
	if r.ProvesAnyOf([]string{secret}) {
		t.Error("the proof of node b is one of node c")
	}
	r.Proof = ""
	if r.ProvesAnyOf([]string{secret, ""}) {
		t.Error("no proof is one")
	}
}
