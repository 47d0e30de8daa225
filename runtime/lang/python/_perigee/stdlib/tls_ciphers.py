"""Evaluates OpenSSL's cipher list format for the host's TLS 1.2 suites. As in OpenSSL, the list does not affect TLS 1.3."""
import re

COMMON_KEYWORDS = 'ALL DEFAULT HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH'

# The IANA number of each suite, and the keywords that select it.
SUITES = {number: frozenset(f'{COMMON_KEYWORDS} {keywords}'.split()) for number, keywords in {
    0xc02b: 'ECDHE-ECDSA-AES128-GCM-SHA256 ECDSA aECDSA AES AES128 AESGCM',
    0xc02c: 'ECDHE-ECDSA-AES256-GCM-SHA384 ECDSA aECDSA AES AES256 AESGCM',
    0xcca9: 'ECDHE-ECDSA-CHACHA20-POLY1305 ECDSA aECDSA CHACHA20',
    0xc02f: 'ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AES128 AESGCM',
    0xc030: 'ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AES256 AESGCM',
    0xcca8: 'ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20',
}.items()}


def select(cipher_list: str) -> list[int]:
    """Returns the suites that a cipher list enables. The host decides their order."""
    enabled: set[int] = set()
    banned: set[int] = set()
    for operator, keywords in re.findall(r'([-!+@]?)([^:, @]+)', cipher_list):
        matches = {number for number, known in SUITES.items() if known.issuperset(keywords.split('+'))}
        if operator == '!':
            banned |= matches
        elif operator == '-':
            enabled -= matches
        elif not operator:
            enabled |= matches
        elif re.fullmatch('SECLEVEL=[3-5]', keywords):  # The host cannot enforce the key sizes of these levels.
            return []
    return sorted(enabled - banned)
