package raftlock.client;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** TLS from PEM files. */
final class Pem {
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
      int algorithmSize = 2 + info[at + 1];
      var wrapped = ByteBuffer.allocate(11 + algorithmSize + der.length);
      wrapped.putShort((short) 0x3082).putShort((short) (wrapped.capacity() - 4)).put(new byte[] {2, 1, 0});
      der = wrapped.put(info, at, algorithmSize).putShort((short) 0x0482).putShort((short) der.length).put(der).array();
    }
    return KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(der));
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
