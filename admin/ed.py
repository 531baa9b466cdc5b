def sub(p,a,b,n=1):
    s=open(p).read()
    if a not in s: print("MISSING",p,a[:70]); return
    open(p,'w').write(s.replace(a,b,n))
def between(p,a,z,b):
    s=open(p).read(); i=s.index(a); j=s.index(z,i) if z else len(s)
    open(p,'w').write(s[:i]+b+s[j:]); return s[i:j]
def w(p,s): open(p,'w').write(s)
def app(p,s): open(p,'a').write(s)
