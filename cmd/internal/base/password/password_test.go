package password

import (
	"errors"
	"testing"
)

func TestParseRejectsPasswordsThatClientsNormalizeDifferently(t *testing.T) {
	for text, valid := range map[string]bool{
		"two words\r\n": true, "Größe-пароль": true, "": false, "a\nb": false,
		"\ufeffsecret": false, "m\u00b2": false, "10\u00b5s": false, "a\u00a0b": false, "soft\u00adhyphen": false,
	} {
		if _, err := Parse([]byte(text)); (err == nil) != valid {
			t.Errorf("Parse(%q): unexpected result: error %v", text, err)
		}
	}
}

func TestOnlyTheClusterKeyDecrypts(t *testing.T) {
	key := NewKey()
	value, err := Encrypt(PublicKey(key), "secret")
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := Decrypt([]string{NewKey(), key}, value); plain != "secret" || err != nil {
		t.Errorf("Decrypt = %q, %v; want the original password", plain, err)
	}
	if _, err := Decrypt([]string{NewKey(), ""}, value); !errors.Is(err, ErrDecrypt) {
		t.Error(err)
	}
}
