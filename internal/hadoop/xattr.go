package hadoop

import (
	"encoding/base64"
	"encoding/hex"
	"strings"
	"unicode/utf8"
)

// EncodeXattr encodes an attribute's value as TEXT, HEX or BASE64, with a marker of the encoding.
// It uses base64 for invalid UTF-8 even if the client asked for text, so that no byte is lost.
func EncodeXattr(value []byte, encoding string) string {
	switch {
	case encoding == "HEX":
		return "0x" + hex.EncodeToString(value)
	case encoding == "TEXT" && utf8.Valid(value):
		return `"` + string(value) + `"`
	}
	return "0s" + base64.StdEncoding.EncodeToString(value)
}

// DecodeXattr is the inverse of EncodeXattr. A value without an encoding marker is text.
func DecodeXattr(text string) ([]byte, error) {
	switch {
	case len(text) < 2:
	case text[0] == '"' && text[len(text)-1] == '"':
		text = text[1 : len(text)-1]
	case strings.EqualFold(text[:2], "0x"):
		return hex.DecodeString(text[2:])
	case strings.EqualFold(text[:2], "0s"):
		return DecodeBase64(text[2:])
	}
	return []byte(text), nil
}

// DecodeBase64 accepts both alphabets, with or without padding, as Hadoop does. It reads a space as
// a plus that the client did not escape.
func DecodeBase64(text string) ([]byte, error) {
	return base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", " ", "-", "/", "_", "=", "").Replace(text))
}
