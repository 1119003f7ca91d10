package io.gfs.hadoop;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;

/** Encodes the arguments of native calls, and reads their replies. message.rs has the format. */
final class Message {
  private final ByteBuffer rest;

  Message(byte[] reply) {
    rest = ByteBuffer.wrap(reply);
  }

  /** Takes numbers, booleans, strings, bytes, and arrays of these. */
  static byte[] encode(Object... arguments) {
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    add(out, arguments);
    return out.toByteArray();
  }

  private static void add(ByteArrayOutputStream out, Object value) {
    if (value instanceof Object[]) {
      for (Object item : (Object[]) value) {
        add(out, item);
      }
    } else if (value instanceof String) {
      add(out, ((String) value).getBytes(StandardCharsets.UTF_8));
    } else if (value instanceof byte[]) {
      byte[] bytes = (byte[]) value;
      add(out, bytes.length);
      out.write(bytes, 0, bytes.length);
    } else if (value instanceof Boolean) {
      add(out, (Boolean) value ? 1 : 0);
    } else {
      out.write(ByteBuffer.allocate(Long.BYTES).putLong(((Number) value).longValue()).array(), 0, Long.BYTES);
    }
  }

  long number() {
    return rest.getLong();
  }

  int count() {
    return Math.toIntExact(number());
  }

  boolean flag() {
    return number() != 0;
  }

  byte[] bytes() {
    byte[] bytes = new byte[count()];
    rest.get(bytes);
    return bytes;
  }

  String text() {
    return new String(bytes(), StandardCharsets.UTF_8);
  }
}
