package blocks

import "hash/crc32"

// multiply returns the product of two polynomials modulo the CRC-32C polynomial.
//
// A CRC is a remainder of polynomials over GF(2), so the CRC of a file can be computed from the CRCs of its pieces. A
// backup can therefore compute the file's CRC without reading unchanged blocks, and a restore can verify it although
// blocks arrive in any order. The bits of a polynomial are reversed, as in package crc32.
func multiply(a, b uint32) (product uint32) {
	for ; a != 0; a <<= 1 {
		product ^= b & -(a >> 31)
		b = b>>1 ^ crc32.Castagnoli&-(b&1)
	}
	return product
}

// powers holds x^(8*2^i) at position i.
var powers = func() (p [63]uint32) {
	p[0] = 1 << (31 - 8)
	for i := 1; i < len(p); i++ {
		p[i] = multiply(p[i-1], p[i-1])
	}
	return p
}()

// shift multiplies a polynomial by x^(8*n), which corresponds to appending n bytes.
func shift(crc uint32, n int64) uint32 {
	for i := 0; n > 0; i, n = i+1, n>>1 {
		if n&1 != 0 {
			crc = multiply(powers[i], crc)
		}
	}
	return crc
}

// concat returns the CRC of two consecutive pieces, the second of which has n bytes.
func concat(first, second uint32, n int64) uint32 { return shift(first, n) ^ second }

// crcOfZeros returns the CRC of n zero bytes.
func crcOfZeros(n int64) uint32 { return ^shift(^uint32(0), n) }

// crcChange returns the value to XOR into the CRC of a file when content replaces zeros. after is the number of bytes
// that follow the content.
func crcChange(content []byte, after int64) uint32 {
	return shift(^crc32.Update(^uint32(0), castagnoli, content), after)
}
