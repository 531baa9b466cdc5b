"""Certificates from openssl, and an OAuth provider on loopback."""

import base64
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import programs

PASSWORD = "hunter2-secret"
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def run(words: str, *more: str, stdin: bytes = b"") -> bytes:
    return programs.run(*words.split(), *more, stdin=stdin, timeout=240)


def replace(path: str, *sources: str) -> None:
    """Atomically replaces a file with the concatenation of others."""
    Path("draft").write_bytes(b"".join(Path(source).read_bytes() for source in sources))
    Path("draft").replace(path)


def authority(name: str) -> None:
    usage = "-addext keyUsage=critical,keyCertSign,cRLSign"
    run(f"openssl req -x509 {NEW_KEY} {usage} -subj /CN={name} -days 90 -keyout {name}.key -out {name}.crt")


def issue(name: str, subject: str, issuer: str = "ca", days: int = 30) -> None:
    """Writes NAME.key and NAME.crt, and both together as NAME.pem and NAME.p12."""
    names = "subjectAltName=DNS:localhost,IP:127.0.0.1"
    request = run(f"openssl req {NEW_KEY} -keyout {name}.key -addext {names} -subj", subject)
    signer = f"-CA {issuer}.crt -CAkey {issuer}.key"
    run(f"openssl x509 -req {signer} -copy_extensions copy -days {days} -out {name}.crt", stdin=request)
    replace(f"{name}.pem", f"{name}.key", f"{name}.crt")
    run(f"openssl pkcs12 -export -in {name}.pem -out {name}.p12 -passout pass:{PASSWORD}")


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Provider:
    """Serves its JWKS on GET, and a token for alice on POST, over HTTPS."""

    def __init__(self) -> None:
        self.rotate("first")
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.respond(provider.jwks)

            def do_POST(self) -> None:
                assert self.rfile.read(int(self.headers["Content-Length"])) == b"grant_type=client_credentials"
                assert base64.b64decode(self.headers["Authorization"].split()[1]).decode() == f"alice:{PASSWORD}"
                self.respond({"access_token": provider.token()})

            def respond(self, document: object) -> None:
                body = json.dumps(document).encode()
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("server.pem")
        server.socket = context.wrap_socket(server.socket, server_side=True)
        self.url = f"https://127.0.0.1:{server.server_port}/"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def rotate(self, key: str, leading_zeros: int = 0) -> None:
        run(f"openssl genrsa -out {key}.key 2048")
        modulus = bytes.fromhex(run(f"openssl rsa -in {key}.key -noout -modulus").decode().split("=")[1])
        self.key = key
        self.jwks = {"keys": [{"kty": "RSA", "kid": key, "n": encode(bytes(leading_zeros) + modulus), "e": "AQAB"}]}

    def token(self, alg: str = "RS256", **changes: object) -> str:
        now = int(time.time())
        claims = {"sub": "alice", "iss": "provider", "aud": "janus", "iat": now, "exp": now + 3600, **changes}
        body = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": alg, "kid": self.key}, claims))
        signature = b"" if alg == "none" else run(f"openssl dgst -sha256 -sign {self.key}.key", stdin=body.encode())
        return f"{body}.{encode(signature)}"
