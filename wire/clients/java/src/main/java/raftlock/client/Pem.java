package raftlock.client;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** TLS from PEM files. */
final class Pem {
  private static final int SEQUENCE = 0x30;
  private static final int OCTET_STRING = 0x04;
  private static final byte[] VERSION_0 = {2, 1, 0};

  private Pem() {}

  /** Trusts only {@code ca}. The client's {@code certificate} and {@code key} may both be null. */
  static SSLContext context(Path ca, Path certificate, Path key) {
    try {
      var store = KeyStore.getInstance("PKCS12");
      store.load(null, null);
      for (Certificate one : certificates(ca)) store.setCertificateEntry("ca" + store.size(), one);
      var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      char[] password = "in memory".toCharArray();
      if (certificate != null) {
        Certificate[] chain = certificates(certificate);
        store.setKeyEntry("client", privateKey(key, chain[0].getPublicKey()), password, chain);
      }
      var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
      keys.init(store, password);
      var context = SSLContext.getInstance("TLS");
      context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
      return context;
    } catch (GeneralSecurityException | IOException e) {
      throw new IllegalArgumentException("invalid TLS certificate or key: " + e.getMessage(), e);
    }
  }

  private static Certificate[] certificates(Path file) throws GeneralSecurityException {
    var found = new ArrayList<Certificate>();
    for (byte[] der : blocks(file, "CERTIFICATE")) {
      found.add(CertificateFactory.getInstance("X.509").generateCertificate(new ByteArrayInputStream(der)));
    }
    return found.toArray(Certificate[]::new);
  }

  private static PrivateKey privateKey(Path file, PublicKey publicKey) throws GeneralSecurityException {
    byte[] der = blocks(file, "(?:RSA |EC )?PRIVATE KEY").get(0);
    if (!Credential.read(file).contains("BEGIN PRIVATE KEY")) {
      // The JDK reads only PKCS #8, which is an older key wrapped with the algorithm that its public key names.
      byte[] info = publicKey.getEncoded();
      int at = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
      byte[] algorithm = Arrays.copyOfRange(info, at, at + 2 + info[at + 1]);
      der = encode(SEQUENCE, VERSION_0, algorithm, encode(OCTET_STRING, der));
    }
    PrivateKey key = KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(der));
    if (!isPair(key, publicKey)) throw new IllegalArgumentException(file + " does not belong to the certificate");
    return key;
  }

  /** Returns a DER element of less than 64 KiB. */
  private static byte[] encode(int tag, byte[]... parts) {
    int size = Arrays.stream(parts).mapToInt(part -> part.length).sum();
    var out = new ByteArrayOutputStream();
    out.write(tag);
    if (size > 0x7f) out.write(size > 0xff ? 0x82 : 0x81);
    if (size > 0xff) out.write(size >> 8);
    out.write(size);
    for (byte[] part : parts) out.writeBytes(part);
    return out.toByteArray();
  }

  private static boolean isPair(PrivateKey key, PublicKey publicKey) throws GeneralSecurityException {
    var signature = Signature.getInstance(switch (key.getAlgorithm()) {
      case "RSA", "RSASSA-PSS" -> "SHA256withRSA";
      case "EC" -> "SHA256withECDSA";
      default -> key.getAlgorithm();
    });
    signature.initSign(key);
    byte[] signed = signature.sign();
    signature.initVerify(publicKey);
    return signature.verify(signed);
  }

  private static List<byte[]> blocks(Path file, String label) {
    var block = Pattern.compile("-----BEGIN " + label + "-----([\\sA-Za-z0-9+/=]+)-----END").matcher(Credential.read(file));
    List<byte[]> found = block.results().map(match -> Base64.getMimeDecoder().decode(match.group(1))).toList();
    if (found.isEmpty()) {
      throw new IllegalArgumentException(file + " has no PEM " + (label.endsWith("KEY") ? "key without a password" : "certificate"));
    }
    return found;
  }
}
