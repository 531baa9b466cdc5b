#!/bin/sh
# Writes key stores and trust stores into the working directory, with openssl and keytool.
set -eu
export LC_ALL=C.UTF-8
keytool() { command keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -noprompt "$@"; }
request() { openssl req -new -utf8 -key key.pem -subj "$@"; }
sign() { openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy "$@"; }

openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
openssl genrsa -out key.pem 2048
request '/DC=org/O=Müller, "Inc."/OU=a\+b=c /CN=cn.test/emailAddress=a@b' -addext subjectAltName=DNS:localhost | sign >leaf.crt
cat key.pem leaf.crt >plain.pem
case $1 in
formats)
    openssl rsa -in key.pem -traditional | cat leaf.crt - >pkcs1.pem
    openssl pkcs8 -topk8 -in key.pem -passout pass:key-secret | cat - leaf.crt >encrypted.pem
    openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -in key.pem -passout pass:key-secret | cat - leaf.crt >3des.pem
    openssl pkcs12 -export -nokeys -certpbe NONE -in ca.crt -passout pass:store-secret -out unencrypted.p12
    keytool -importcert -file ca.crt -keystore trust.jceks -storetype JCEKS -storepass store-secret
    openssl pkcs12 -export -in plain.pem -certfile ca.crt -name key -passout pass:store-secret -out openssl.p12
    openssl pkcs12 -export -in plain.pem -legacy -passout pass:store-secret -out legacy.p12
    openssl pkcs12 -export -nokeys -in ca.crt -passout pass:store-secret -out trust.p12
    keytool -importkeystore -srckeystore openssl.p12 -srcstorepass store-secret -srcalias key \
        -destkeystore keytool.jks -deststoretype JKS -deststorepass store-secret -destkeypass key-secret
    keytool -importcert -file ca.crt -keystore trust.jks -storetype JKS -storepass store-secret
    keytool -importcert -file ca.crt -keystore trust-pkcs12.jks -storepass store-secret
    keytool -genkeypair -keyalg EC -dname CN=localhost -keystore self-signed.jks -storepass store-secret
    cat >Name.java <<'JAVA'
import java.security.cert.*;
class Name {
    public static void main(String[] none) throws Exception {
        var parsed = (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(System.in);
        System.out.print(parsed.getSubjectX500Principal().getName());
    }
}
JAVA
    java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC Name.java <leaf.crt >java-name
    ;;
peers)
    request /CN=localhost -addext keyUsage=digitalSignature | sign | cat key.pem - >common-name.pem
    request /CN=x -addext subjectAltName=DNS:localhost | sign -days -1 | cat key.pem - >expired.pem
    request /CN=x -addext subjectAltName=DNS:localhost | sign -CA leaf.crt -CAkey key.pem | cat key.pem - >by-leaf.pem
    request /CN=localhost -x509 | cat key.pem - >self-signed.pem
    ;;
usages)
    leaf() { request /CN=localhost -addext "$1"; }
    for extension in keyUsage=keyAgreement extendedKeyUsage=anyExtendedKeyUsage extendedKeyUsage=serverAuth \
        extendedKeyUsage=clientAuth basicConstraints=CA:TRUE; do
        leaf $extension | sign | cat key.pem - >"${extension#*=}.pem"
    done
    request /CN=node7 -addext keyUsage=digitalSignature | sign | cat key.pem - >node7.pem
    openssl genpkey -algorithm ed25519 -out issuer.key
    for extension in keyUsage=keyCertSign keyUsage=cRLSign extendedKeyUsage=serverAuth; do
        name=${extension#*=}
        request /CN=issuer -key issuer.key -addext basicConstraints=CA:TRUE -addext $extension | sign >"$name.crt"
        leaf keyUsage=digitalSignature | sign -CA "$name.crt" -CAkey issuer.key | cat key.pem - "$name.crt" >"by-$name.pem"
    done
    ;;
esac
