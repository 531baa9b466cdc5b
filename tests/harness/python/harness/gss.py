"""The client's end of a Kerberos login, message by message, with the system's library and tickets."""

import ctypes
from ctypes import byref, c_char_p, c_size_t, c_uint32, c_void_p

from harness.kerberos import REALM, SERVICE

INTEGRITY = 32


class Buffer(ctypes.Structure):
    _fields_ = (("length", c_size_t), ("value", c_void_p))


class SecurityContext:
    """`ticket` is the first message. It does not ask for mutual authentication."""

    def __init__(self, service: str = SERVICE) -> None:
        self.library, self.handle, name = ctypes.CDLL("libgssapi_krb5.so.2"), c_void_p(), c_void_p()
        principal = f"{service}@{REALM}".encode()
        self.call("gss_import_name", self.buffer(principal), None, byref(name))
        output = Buffer()
        arguments = (None, byref(self.handle), name, None, INTEGRITY, 0, None, None, None, byref(output), None, None)
        self.call("gss_init_sec_context", *arguments)
        self.ticket = ctypes.string_at(output.value, output.length)

    def call(self, function: str, *arguments: object) -> None:
        status = getattr(self.library, function)(byref(c_uint32()), *arguments)
        assert status == 0, f"{function} returned {status:#x}"

    @staticmethod
    def buffer(data: bytes) -> object:
        return byref(Buffer(len(data), ctypes.cast(c_char_p(data), c_void_p)))

    def answer(self, offer: bytes) -> bytes:
        """Accepts the server's offer of no security layer, and asks for another identity, which it must ignore."""
        plain, wrapped, choice = Buffer(), Buffer(), b"\1\0\0\0admin"
        self.call("gss_unwrap", self.handle, self.buffer(offer), byref(plain), None, None)
        assert ctypes.string_at(plain.value, plain.length) == b"\1\0\0\0"
        self.call("gss_wrap", self.handle, 0, 0, self.buffer(choice), None, byref(wrapped))
        return ctypes.string_at(wrapped.value, wrapped.length)
